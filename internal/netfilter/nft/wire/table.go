package wire

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/inet"
)

// Family is the address family of a table.
type Family uint8

// The families.
const (
	IPv4   Family = unix.NFPROTO_IPV4
	IPv6   Family = unix.NFPROTO_IPV6
	Inet   Family = unix.NFPROTO_INET
	ARP    Family = unix.NFPROTO_ARP
	Bridge Family = unix.NFPROTO_BRIDGE
	Netdev Family = unix.NFPROTO_NETDEV
)

var familyNames = map[Family]string{IPv4: "ip", IPv6: "ip6", Inet: "inet", ARP: "arp", Bridge: "bridge", Netdev: "netdev"}

func (f Family) String() string { return familyNames[f] }

// IP returns the nftables family of an IP address family.
func IP(family inet.Family) Family {
	if family == inet.IPv6 {
		return IPv6
	}
	return IPv4
}

// Table identifies a table.
type Table struct {
	Family Family
	Name   string
}

func (t Table) String() string { return fmt.Sprintf("%s %s", t.Family, t.Name) }

// Flags of a table (include/uapi/linux/netfilter/nf_tables.h). With Owner only the owning connection can change the
// table, so `nft flush ruleset`, which nftables.service runs at its start, skips it. With Persist the table outlives
// that connection. Persist needs Linux 6.9, and can only be set when the table is created.
const (
	Owner   = 0x2
	Persist = 0x4
)

// Hook attaches a base chain. The zero Hook is that of a regular chain.
type Hook struct {
	Type     string // "filter", "nat" or "route"
	Number   uint32 // such as unix.NF_INET_FORWARD
	Priority int32
	Device   string // in family netdev
}

// Filter returns the hook of a filter chain.
func Filter(number uint32, priority int32) Hook {
	return Hook{Type: "filter", Number: number, Priority: priority}
}

// On returns the hook at a device.
func (h Hook) On(device string) Hook {
	h.Device = device
	return h
}

// Counts is the value of a counter.
type Counts struct{ Packets, Bytes uint64 }
