// Package podports binds the address of each selected pod on a bridge to that pod's port. The node's IP layer sees only the bridge,
// so without a binding any pod of the bridge could send with the address, and get the VIP.
//
// # Finding the port
//
// A bridge learns from whoever sends, so its tables cannot tell the port. The kernel can: it lists the addresses of the veth at a
// port's other end. A port qualifies if the address is the only one of its family there. That leaves out an address that a pod
// has added to its own, such as a floating one. If several ports qualify, the newest wins, because the CNI gives a pod its address
// together with a new port. The binding then lasts as long as the pod. It moves only if its port is gone, or if that
// port's pod has given the address up while another has it. A new agent reads it from the kernel's table.
//
// # The evidence
//
// A new pod may rightly reuse the address, on a newer port. Sallyport's CNI plugin tells the agent of such a pod, and does not let
// it start while the agent is down. With that plugin, the table therefore checks new ports too. Without it, and after the agent
// has stopped, the table checks only the ports that existed when it was written. So it cuts no new pod off, also after a rollback.
// The plugin writes it again for each pod that starts without the agent.
//
// The table sees only the frames for the node itself. A router pod that forwards a selected pod's packets back to the node without
// NAT looks like a forger, and is dropped. Between pods, such packets pass.
package podports

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"

	"github.com/sallyport/sallyport/agent/podlinks"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// binding is the port of an address, and the pod that it was found for.
type binding struct {
	port int
	pod  string // a hash of the pod's identity: see identity
}

// Binder keeps the bindings of one node. It is safe for concurrent use.
type Binder struct {
	tables *nft.TableReconciler

	mu             sync.Mutex
	bindings       map[netip.Addr]binding
	former         map[netip.Addr]binding // the bindings before the last Update, until Retire
	bridgeOf       map[int]int            // as of the last Update
	unbound        []cluster.PlannedPod   // the pods that are on a bridge, and for which no port qualifies
	dropped        wire.Counts            // at the last FollowMoves
	checksNewPorts bool
	findErr        error
	writeErr       error
}

// New returns a Binder with the bindings that an earlier agent has left in the kernel. hasPlugin says that new pods pass
// Sallyport's CNI plugin.
func New(tables *nft.TableReconciler, hasPlugin bool) *Binder {
	return &Binder{tables: tables, bindings: readBindings(tables.Conn), checksNewPorts: hasPlugin}
}

// Stop leaves a table that lets new ports pass, because no agent may follow.
func (b *Binder) Stop() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.checksNewPorts && b.bridgeOf != nil {
		b.checksNewPorts = false
		b.write(b.bindings)
	}
}

// CheckPorts makes the table that a stopped agent has left check the ports that exist now.
func CheckPorts(wiring podlinks.Wiring) error {
	tables, err := nft.NewTableReconciler()
	if err != nil {
		return err
	}
	defer tables.Close()
	b := New(tables, false)
	b.bridgeOf = wiring.BridgeOf
	if len(b.bindings) > 0 {
		b.write(b.bindings)
	}
	return b.writeErr
}

// Forget makes the next Update look for the ports of addresses that the CNI has just assigned, whose former ports may not be gone
// yet. The bindings stay until then, because the agent's rules still steer these addresses.
func (b *Binder) Forget(addrs []netip.Addr) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, a := range addrs {
		if bound, has := b.bindings[a]; has {
			b.bindings[a] = binding{port: bound.port}
		}
	}
}

// FollowMoves moves the binding of each address that has left its port for another one, and reports whether there was any. The
// kernel sends no event about another namespace's addresses. But such a pod's frames are dropped, so FollowMoves looks at the
// ports whenever the table has dropped more.
func (b *Binder) FollowMoves() (moved bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.bindings) == 0 {
		return false
	}
	before := b.dropped
	if b.dropped = b.Dropped(); b.dropped == before {
		return false
	}
	peers, err := listPeers()
	if err != nil {
		return false
	}
	for addr, bound := range b.bindings {
		stays := slices.ContainsFunc(peers, func(p peer) bool { return p.port == bound.port && p.up && slices.Contains(p.addrs, addr) })
		hasOnlyAddr := func(p peer) bool { return p.up && slices.Equal(p.addrs, []netip.Addr{addr}) }
		if i := slices.IndexFunc(peers, hasOnlyAddr); i >= 0 && !stays {
			b.bindings[addr] = binding{port: peers[i].port, pod: bound.pod}
			moved = true
		}
	}
	return moved
}

// Update binds the selected pods' addresses, and returns the port of each that has one. Write takes the result to the kernel.
func (b *Binder) Update(pods []cluster.PlannedPod, wiring podlinks.Wiring) map[netip.Addr]int {
	b.mu.Lock()
	defer b.mu.Unlock()
	findPorts := sync.OnceValues(portsByAddress)
	bindings, ports := map[netip.Addr]binding{}, map[netip.Addr]int{}
	b.unbound = nil
	b.findErr = nil
	for _, p := range pods {
		link, linked := wiring.LinkOf[p.Addr]
		// Any container may have an address of a Pod that stands for a subnet, and a disputed address has no one owner.
		hasOneOwner := !p.Subnet.IsValid() && !p.Disputed
		if len(wiring.BridgeOf) == 0 || link.Routed || !hasOneOwner {
			continue
		}
		bound := b.bindings[p.Addr]
		if pod := identity(p); bound.pod != pod || wiring.BridgeOf[bound.port] == 0 {
			var found map[netip.Addr]int
			found, b.findErr = findPorts()
			// If a pod's port is gone, nobody has its address, unless the Pod was written by hand and stands for any container.
			if found[p.Addr] != 0 || bound.pod != pod || p.UID == "" {
				bound = binding{port: found[p.Addr], pod: pod}
			}
		}
		if bound.port != 0 {
			bindings[p.Addr] = bound
			ports[p.Addr] = bound.port
		} else if linked {
			b.unbound = append(b.unbound, p)
		}
	}
	b.former = b.bindings
	b.bindings = bindings
	b.bridgeOf = wiring.BridgeOf
	return ports
}

// Write takes the bindings to the kernel. It keeps those that Update has ended, because the agent's rules still steer their
// addresses. A failure only leaves addresses unbound, so Write does not return it. Notes reports it.
func (b *Binder) Write() {
	b.mu.Lock()
	defer b.mu.Unlock()
	all := map[netip.Addr]binding{}
	maps.Copy(all, b.former)
	maps.Copy(all, b.bindings)
	if len(all) == len(b.bindings) {
		b.former = nil
	}
	b.write(all)
}

// Retire removes the ended bindings from the kernel. Call it after the agent's rules are written.
func (b *Binder) Retire() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.former != nil {
		b.former = nil
		b.write(b.bindings)
	}
}

// write removes the table if there are no bindings, because every frame would pass it.
func (b *Binder) write(bindings map[netip.Addr]binding) {
	b.writeErr = nil
	if len(bindings) > 0 {
		_, b.writeErr = b.tables.Keep(tableOf(bindings, b.listedPorts(bindings), b.checksNewPorts))
	}
	if len(bindings) == 0 || b.writeErr != nil {
		b.writeErr = errors.Join(b.writeErr, b.tables.Remove(table))
	}
}

// listedPorts returns the ports of the bridges that have a binding, or with checksNewPorts those of the other bridges. A port that
// is gone may have been on any bridge.
func (b *Binder) listedPorts(bindings map[netip.Addr]binding) []int {
	const unknown = 0
	bridges := map[int]bool{}
	for _, bound := range bindings {
		bridges[b.bridgeOf[bound.port]] = true
	}
	ports := slices.Collect(maps.Keys(b.bridgeOf))
	isLeftOut := func(port int) bool { return (bridges[unknown] || bridges[b.bridgeOf[port]]) == b.checksNewPorts }
	return slices.DeleteFunc(ports, isLeftOut)
}

// Dropped counts the frames that the table has dropped.
func (b *Binder) Dropped() wire.Counts {
	counters, _ := b.tables.Counters(table) // there may be no table
	return counters[counter]
}

// Notes reports the selected pods whose addresses their neighbours can use.
func (b *Binder) Notes(node string) (notes []cluster.Problem) {
	b.mu.Lock()
	defer b.mu.Unlock()
	note := func(object cluster.Object, message string) {
		notes = append(notes, cluster.BridgeSourcesUnchecked.On(object, message))
	}
	const risk = "other pods of a bridge can send with a selected pod's address, and get its VIP"
	switch err := errors.Join(b.findErr, b.writeErr); {
	case wire.Unsupported(b.writeErr):
		note(cluster.KindNode.Named(node), risk+": the kernel lacks CONFIG_NF_TABLES_BRIDGE: drop NET_RAW and NET_ADMIN from this node's pods")
	case err != nil:
		note(cluster.KindNode.Named(node), fmt.Sprintf("%s: %v", risk, err))
	default:
		for _, p := range b.unbound {
			note(cluster.KindPod.Named(p.Namespace+"/"+p.Name), fmt.Sprintf("other pods of its bridge can send from %s, and get its VIP: "+
				"no veth on the bridge has that as its only address of the family: drop NET_RAW and NET_ADMIN from those pods", p.Addr))
		}
	}
	return notes
}
