package relay

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"sigs.k8s.io/knftables"

	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

const (
	relayedCounter = "relayed"  // counts forwarded packets
	gatewaysSet    = "gateways" // addresses that other gateways send from
	queuesMap      = "queues"   // the original size of the neighbour queue, by interface
	leavingSet     = "leaving"  // addresses that are about to be removed
)

// fill recreates the table.
func (f *familyRelay) fill(tx *knftables.Transaction, ends []layer2.End, before map[int]uint32) error {
	table := &knftables.Table{Family: knftables.NetDevFamily, Name: f.name}
	tx.Add(table)
	tx.Delete(table)
	tx.Add(table)
	tx.Add(&knftables.Counter{Family: knftables.NetDevFamily, Table: f.name, Name: relayedCounter})
	tx.Add(&knftables.Set{Family: knftables.NetDevFamily, Table: f.name, Name: gatewaysSet, Type: f.family.Set})
	tx.Add(&knftables.Set{Family: knftables.NetDevFamily, Table: f.name, Name: leavingSet, Type: f.family.Set, Flags: []knftables.SetFlag{knftables.TimeoutFlag}})
	tx.Add(&knftables.Map{Family: knftables.NetDevFamily, Table: f.name, Name: queuesMap, Type: "iface_index : mark"})
	for index, bytes := range before {
		tx.Add(&knftables.Element{
			Family: knftables.NetDevFamily, Table: f.name, Map: queuesMap,
			Key: []string{strconv.Itoa(index)}, Value: []string{strconv.FormatUint(uint64(bytes), 10)},
		})
	}
	here, err := f.host.Interfaces()
	if err != nil {
		return err
	}
	chains := map[string]string{} // by interface, whose name may not be a valid chain name
	for _, e := range ends {
		if chains[e.Interface] == "" {
			chains[e.Interface] = "in" + strconv.Itoa(len(chains))
			tx.Add(&knftables.Chain{
				Family: knftables.NetDevFamily, Table: f.name, Name: chains[e.Interface],
				Type: knftables.PtrTo(knftables.FilterType), Hook: knftables.PtrTo(knftables.IngressHook),
				Priority: knftables.PtrTo(knftables.BaseChainPriority("-500")), Device: knftables.PtrTo(e.Interface),
			})
		}
		ip := f.family.IP
		then := []string{knftables.Concat("counter name", relayedCounter, "fwd", ip, "to", e.Addr, "device", strconv.Quote(e.Interface))}
		if f.family == layer2.IPv4 {
			own, err := f.sourceAddr(here, e)
			if err != nil {
				return err
			}
			then = []string{knftables.Concat("ip saddr @"+gatewaysSet, "udp dport", f.port, "ip saddr set", own), then[0]}
		}
		// "pkttype host" leaves out frames that a card overhears in promiscuous mode.
		for _, moved := range []string{ip + " daddr @" + leavingSet, "fib daddr type != local"} {
			for _, what := range then {
				tx.Add(&knftables.Rule{
					Family: knftables.NetDevFamily, Table: f.name, Chain: chains[e.Interface],
					Rule: knftables.Concat("meta pkttype host", ip, "daddr", e.Addr, moved, what),
				})
			}
		}
	}
	return nil
}

// sourceAddr returns the address that the kernel would choose as source towards the VIP's subnet. Other gateways know
// it as a node's address.
func (f *familyRelay) sourceAddr(here []vip.Interface, e layer2.End) (netip.Addr, error) {
	var own netip.Addr
	for _, i := range here {
		for _, p := range i.Prefixes {
			if i.Name != e.Interface || !p.Addr().Is4() || slices.ContainsFunc(f.vips, func(v vip.VIP) bool { return slices.Contains(v.Addrs(), p.Addr()) }) {
				continue
			}
			if p.Contains(e.Addr) {
				return p.Addr(), nil
			}
			if !own.IsValid() {
				own = p.Addr()
			}
		}
	}
	if !own.IsValid() {
		return own, fmt.Errorf("%s has no IPv4 address but VIPs: give it one", e.Interface)
	}
	return own, nil
}
