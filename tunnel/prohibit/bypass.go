package prohibit

import (
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/listed"
	"github.com/sallyport/sallyport/tunnel"
)

// Bypassing is like Apply, for the packets that Cilium forwards in BPF. It lets their route lookups fail. The packets
// that Cilium hands to netfilter have a fwmark and are not affected, nor are the host's own and those of a gateway.
// nodeIP is the host's address in the cluster.
func Bypassing(cfg tunnel.Config, v6 bool, nodeIP netip.Addr, sources, destinations []netip.Prefix) error {
	b := block{table: cfg.BypassTable(), v6: v6}
	if len(sources) == 0 || len(destinations) == 0 {
		return b.apply()
	}
	addrs, err := listed.Whole(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, b.family()) })
	if err != nil {
		return fmt.Errorf("list the host's addresses: %w", err)
	}
	// The sources may be the pods' CIDRs of the whole cluster, and may cover its nodes.
	exempt, blocked, after := cfg.Unmarked()+1, cfg.Unmarked()+2, cfg.Unmarked()+3
	anywhere, nic, device := b.prefix(nil), 0, 0
	if l, err := netlink.LinkByName(cfg.Device); err == nil {
		device = l.Attrs().Index
	}
	b.rules = []rule{{priority: exempt, skipsTo: after, from: anywhere, in: cfg.Device}}
	for _, a := range addrs {
		own, _ := netip.AddrFromSlice(a.IP)
		if own = own.Unmap(); own.IsGlobalUnicast() {
			b.rules = append(b.rules, rule{priority: exempt, skipsTo: after, from: netip.PrefixFrom(own, own.BitLen())})
		}
		if own == nodeIP && a.LinkIndex != device {
			nic = a.LinkIndex
		}
	}
	// The kernel ignores a rule that skips to a priority without a rule. No packet matches this one.
	b.rules = append([]rule{{priority: after, from: netip.PrefixFrom(anywhere.Addr(), anywhere.Addr().BitLen()), in: cfg.Device}}, b.rules...)
	for _, from := range sources {
		b.rules = append(b.rules, rule{priority: blocked, from: from, unmarked: true})
	}
	for _, to := range destinations {
		if v6 || device == 0 {
			b.routes = append(b.routes, route{to: to, kind: unix.RTN_PROHIBIT})
		} else { // The tunnel drops a packet that names no tunnel end. A prohibit route would fail the rp_filter of replies.
			b.routes = append(b.routes, route{to: to, kind: unix.RTN_UNICAST, device: device})
		}
		// On a node with one NIC, Cilium names that device and leaves the lookup to bpf_redirect_neigh. If such a lookup
		// finds no route by the device, IPv4 takes the destination for a neighbour. The helper drops this type of route.
		if !v6 && nic != 0 {
			b.routes = append(b.routes, route{to: to, kind: unix.RTN_MULTICAST, device: nic, metric: 1})
		}
	}
	return b.apply()
}
