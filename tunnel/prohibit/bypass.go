package prohibit

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/listed"
	"github.com/sallyport/sallyport/internal/uplink"
	"github.com/sallyport/sallyport/tunnel"
)

// Bypassing is like Apply, for the packets that Cilium forwards in BPF. It lets their route lookups fail. The packets
// that Cilium hands to netfilter have a fwmark and are not affected, nor are the host's own and those of a gateway.
func Bypassing(cfg tunnel.Config, v6 bool, sources, destinations []netip.Prefix) error {
	b := block{table: cfg.BypassTable(), v6: v6}
	if len(sources) == 0 || len(destinations) == 0 {
		return b.apply()
	}
	addrs, err := listed.Whole(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, b.family()) })
	links, linksErr := listed.Whole(netlink.LinkList)
	if err := errors.Join(err, linksErr); err != nil {
		return fmt.Errorf("list the host's devices: %w", err)
	}
	exempt, blocked, after := cfg.Unmarked()+1, cfg.Unmarked()+2, cfg.Unmarked()+3
	anywhere := b.prefix(nil)
	b.rules = []rule{
		// The kernel ignores a rule that skips to a priority without a rule. No packet matches this one.
		{priority: after, from: netip.PrefixFrom(anywhere.Addr(), anywhere.Addr().BitLen()), in: cfg.Device},
		{priority: exempt, skipsTo: after, from: anywhere, in: cfg.Device},
		{priority: exempt, skipsTo: after, from: anywhere, in: tunnel.CiliumHost}, // the rp_filter of packets to pods
	}
	uplinks := map[int]bool{}
	for _, a := range addrs { // the sources may be the pods' CIDRs of the whole cluster, and may cover its nodes
		if own, _ := netip.AddrFromSlice(a.IP); own.Unmap().IsGlobalUnicast() {
			b.rules = append(b.rules, rule{priority: exempt, skipsTo: after, from: netip.PrefixFrom(own.Unmap(), own.Unmap().BitLen())})
			uplinks[a.LinkIndex] = true
		}
	}
	for _, hop := range uplink.Hops(&netlink.Handle{}, uplink.Anywhere(v6), 0) {
		uplinks[hop.Index] = true
	}
	for _, from := range sources {
		b.rules = append(b.rules, rule{priority: blocked, from: from, unmarked: true})
	}
	drops := []route{{kind: unix.RTN_PROHIBIT}}
	for _, l := range links {
		switch at := l.Attrs(); {
		case v6 || at.Flags&net.FlagUp == 0:
		case at.Name == cfg.Device:
			// The tunnel drops a packet that names no tunnel end. A prohibit route would fail the rp_filter of replies.
			drops[0] = route{kind: unix.RTN_UNICAST, device: at.Index}
		case uplinks[at.Index] && at.Flags&net.FlagLoopback == 0 && at.Name != tunnel.CiliumHost:
			// On a node with one NIC, Cilium names that device and leaves the lookup to bpf_redirect_neigh. If such a lookup
			// finds no route by the device, IPv4 takes the destination for a neighbour. The helper drops this type of route.
			drops = append(drops, route{kind: unix.RTN_MULTICAST, device: at.Index, metric: at.Index})
		}
	}
	for _, to := range destinations {
		for _, r := range drops {
			r.to = to
			b.routes = append(b.routes, r)
		}
	}
	return b.apply()
}
