package podports

import (
	"crypto/sha256"
	"encoding/hex"
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// TableName is the name of the nftables table, which is of the family bridge.
const TableName = "sally_ports"

const counter = steer.ForgedSource

var (
	table    = wire.Table{Family: wire.Bridge, Name: TableName}
	families = []wire.Family{wire.IPv4, wire.IPv6}
	portSet  = wire.Set{Name: "ports", Key: []wire.Type{wire.IndexType}}
)

// addrSet has the bound addresses of a family.
func addrSet(f wire.Family) wire.Set {
	return wire.Set{Name: "bound-" + f.String(), Key: []wire.Type{f.AddrType()}}
}

// bindingSet pairs each bound address with its port. An element's comment is the identity of its pod.
func bindingSet(f wire.Family) wire.Set {
	return wire.Set{Name: "bindings-" + f.String(), Key: []wire.Type{f.AddrType(), wire.IndexType}}
}

// identity tells a pod from an earlier one with its address. It is a hash, because a comment is short.
func identity(p cluster.PlannedPod) string {
	sum := sha256.Sum256([]byte(p.Namespace + "/" + p.Name + "/" + p.UID))
	return hex.EncodeToString(sum[:8])
}

// tableOf returns the table that drops the frames in which a port claims another port's address. It checks the listed ports, or
// if allBut is true all others.
func tableOf(bindings map[netip.Addr]binding, ports []int, allBut bool) *wire.Transaction {
	var tx wire.Transaction
	tx.ReplaceTable(table)
	tx.AddCounter(table, counter, wire.Counts{})
	addSet := func(set wire.Set, elements []wire.Element) {
		tx.AddSet(table, set)
		tx.AddElements(table, set, elements...)
	}
	var known []wire.Element
	for _, port := range ports {
		known = append(known, wire.Element{Key: wire.IndexKey(port)})
	}
	addSet(portSet, known)
	for _, f := range families {
		var addrs, pairs []wire.Element
		for a, bound := range bindings {
			if wire.IP(inet.FamilyOf(a)) == f {
				addrs = append(addrs, wire.Element{Key: wire.Addr(a)})
				pairs = append(pairs, wire.Element{Key: wire.Addr(a) + wire.IndexKey(bound.port), Comment: bound.pod})
			}
		}
		// With a size, the kernel chooses a faster hash table. If the set gets full, Keep replaces the table.
		sized := addrSet(f)
		sized.Size = 2*len(addrs) + 128
		addSet(sized, addrs)
		addSet(bindingSet(f), pairs)
	}

	const chain = "input"
	const bridgeInput, priority = 1, -200 // NF_BR_LOCAL_IN, NF_BR_PRI_FILTER_BRIDGED
	isChecked := portSet.Has(wire.InKey)
	if allBut {
		isChecked = portSet.Lacks(wire.InKey)
	}
	drop := wire.All(isChecked, wire.Count(counter), wire.Drop)
	claims := func(f wire.Family, addr wire.Field) wire.Statement {
		return wire.All(addrSet(f).Has(addr), bindingSet(f).Lacks(addr, wire.InKey), drop)
	}
	tx.AddChain(table, chain, wire.Filter(bridgeInput, priority))
	for _, f := range families {
		tx.AddRule(table, chain, "most frames", wire.EtherTypeIs(f), addrSet(f).Lacks(f.Src()), wire.Return)
		tx.AddRule(table, chain, "", wire.EtherTypeIs(f), claims(f, f.Src()))
	}
	tx.AddRule(table, chain, "the node would send the pod's replies to this port",
		wire.EtherTypeIs(wire.ARP), claims(wire.IPv4, wire.ARP.Src()))
	// The rules see through one VLAN tag. The node also takes off further tags with the ID 0 (__netif_receive_skb_core).
	// One rule for each EtherType would crash nft when it lists the table.
	tagged := wire.EtherType.OneOf(wire.Big16(unix.ETH_P_8021Q), wire.Big16(unix.ETH_P_8021AD))
	tx.AddRule(table, chain, "a second VLAN tag with the ID 0 hides the source",
		tagged, wire.Network(0, 2).Masked(wire.Big16(0xfff)).Is(wire.Big16(0)), drop)
	return &tx
}

// readBindings returns the bindings in the kernel's table. If it cannot read them, the ports are found again.
func readBindings(c *wire.Conn) map[netip.Addr]binding {
	bindings := map[netip.Addr]binding{}
	for _, f := range families {
		_ = c.Elements(table, bindingSet(f).Name, func(e wire.Element) {
			split := max(len(e.Key)-4, 0)
			if a, ok := netip.AddrFromSlice([]byte(e.Key[:split])); ok {
				bindings[a] = binding{port: wire.IndexOf(e.Key[split:]), pod: e.Comment}
			}
		})
	}
	return bindings
}
