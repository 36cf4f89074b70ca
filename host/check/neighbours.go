//go:build linux

package check

import (
	"encoding/binary"
	"net"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/internal/cidrs"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netlink"
)

// Neighbours returns the size limit (gc_thresh3) of each family's neighbour table, and how many of the nodes' addresses are in
// this host's subnets. A holder needs a neighbour entry for each of those, so `sallyport doctor` compares the two numbers.
// Neighbours leaves out what it cannot read. It uses netlink, because only the initial network namespace has the sysctls.
func Neighbours(nodes []netip.Addr) (tables []doctor.Neighbours) {
	const headerSize, thresh3 = 4, 4 // struct ndtmsg and NDTA_THRESH3 (include/uapi/linux/neighbour.h)
	sock, err := netlink.Open(netlink.Config{Protocol: unix.NETLINK_ROUTE})
	if err != nil {
		return nil
	}
	defer sock.Close()
	near := onLink(nodes)
	var request netlink.Request
	request.Begin(unix.RTM_GETNEIGHTBL, unix.NLM_F_DUMP, 0)
	request.Append(make([]byte, headerSize)...)
	request.End()
	_ = sock.Ask(&request, func(table []byte) error {
		return netlink.Attributes(table[headerSize:], func(kind uint16, value []byte) error {
			if family := inet.FamilyOfAF(table[0]); kind == thresh3 {
				limit := int(binary.NativeEndian.Uint32(value))
				tables = append(tables, doctor.Neighbours{IPv6: family == inet.IPv6, Limit: limit, Nodes: near[family]})
			}
			return nil
		})
	})
	return tables
}

// onLink counts the addresses in this host's subnets, by family.
func onLink(addrs []netip.Addr) map[inet.Family]int {
	var subnets []netip.Prefix
	own, _ := net.InterfaceAddrs()
	for _, a := range own {
		if p, err := netip.ParsePrefix(a.String()); err == nil && !p.IsSingleIP() {
			subnets = append(subnets, p)
		}
	}
	count := map[inet.Family]int{}
	for _, a := range addrs {
		if cidrs.Contain(subnets, a) {
			count[inet.FamilyOf(a)]++
		}
	}
	return count
}
