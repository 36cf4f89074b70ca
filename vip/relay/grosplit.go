package relay

import (
	"net/netip"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/bpf/grosplit"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// The kernel cannot send a tunnel packet that GRO has merged. So Relay and RoutedRelay, which forward a VIP's packets to its
// holder, first send tunnel packets on a detour through lo. There a tc program (package grosplit) splits them again. Unmerged
// packets take the detour too, which keeps a connection's packets in order. A packet on the detour is tagged by the value
// grosplit.Priority in its meta priority.

const splitChain = "split"

var (
	splitHook = wire.Filter(unix.NF_NETDEV_INGRESS, -500).On(grosplit.Device)
	isSplit   = wire.Priority.Is(wire.Native(grosplit.Priority))
)

// toSplit sends a tunnel packet for addr on the detour, which ends at splitHook.
func toSplit(addr netip.Addr, port uint16) wire.Statement {
	setPriority := wire.Priority.SetTo(wire.Value(wire.Native(grosplit.Priority)))
	return wire.All(toPort(unix.IPPROTO_UDP, port), setPriority, wire.Forward(addr, grosplit.DeviceIndex))
}

// addSplitChains adds the chain splitChain, which sees only the packets that return from the detour.
func addSplitChains(tx *wire.Transaction, t wire.Table) {
	tx.AddChain(t, splitChain, wire.Hook{})
	tx.AddChain(t, "loopback", splitHook)
	tx.AddRule(t, "loopback", "", isSplit, wire.Goto(splitChain))
}

// fromSplit ends the detour. It removes the tag from the packets for addr, and forwards them to the neighbour with that address
// on the interface with the index.
func fromSplit(addr netip.Addr, index int) wire.Statement {
	ip := wire.IP(inet.FamilyOf(addr))
	return wire.All(wire.EtherTypeIs(ip), ip.Dst().Is(wire.Addr(addr)), untag, wire.Forward(addr, index))
}
