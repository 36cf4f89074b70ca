package announce

import (
	"net/netip"
	"sync"

	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/vip/layer2"
)

// A responder answers ARP or NDP for one address while it is claimed (this host holds the VIP). The holder has the address on a
// separate device (layer2.HeldDevice), and not on the interface at which requests arrive. In IPv6 or with strict ARP, the kernel
// does not answer for such an address.
//
// The responder's socket stays open after the claim ends, because closing a packet socket takes longer than a handover.
type responder struct {
	listener *layer2.BlockListener // listens for a prefix: here, the single address

	mu            sync.Mutex            // held while an answer is sent
	interfaceAddr *layer2.InterfaceAddr // nil unless the address is claimed
}

// startAnswering replies to ARP or NDP requests for the address until stopAnswering. The caller holds a.mu.
func (a *Announcer) startAnswering(e layer2.InterfaceAddr) (err error) {
	if len(e.MAC) != 6 {
		return nil // no Ethernet: no neighbour asks on such a link
	}
	r := a.responders[e.Addr]
	if r == nil || !r.listener.Listens(e) {
		if r, err = a.openResponder(e); err != nil {
			return err
		}
	}
	r.setInterfaceAddr(&e)
	// Leave and rejoin the IPv6 solicited-node group: an interface silently forgets its groups if its MTU drops below IPv6's
	// minimum. No switch notices the Leave, because another socket (that of layer2.ConflictListener) stays in the group.
	r.listener.Leave()
	return r.listener.Join([]netip.Addr{e.Addr})
}

// stopAnswering returns when no further answer for the addresses can follow. The caller holds a.mu.
func (a *Announcer) stopAnswering(addrs []netip.Addr) {
	for _, addr := range addrs {
		if r := a.responders[addr]; r != nil {
			r.setInterfaceAddr(nil)
		}
	}
}

// openResponder opens a responder for the address, and closes any earlier one.
func (a *Announcer) openResponder(e layer2.InterfaceAddr) (*responder, error) {
	listener, err := a.host.ListenBlock(e, netip.PrefixFrom(e.Addr, e.Addr.BitLen()))
	if err != nil {
		return nil, err
	}
	a.closeResponder(e.Addr)
	r := &responder{listener: listener}
	a.responders[e.Addr] = r
	// Run at normal priority, because any neighbour can flood the responder.
	a.responding.Go(func() { priority.Ordinary(func() { a.respond(r) }) })
	return r, nil
}

func (a *Announcer) closeResponder(addr netip.Addr) {
	if r := a.responders[addr]; r != nil {
		delete(a.responders, addr)
		a.responding.Go(r.listener.Close)
	}
}

// respond serves until the listener is closed.
func (a *Announcer) respond(r *responder) {
	for q, err := r.listener.Next(); err == nil; q, err = r.listener.Next() {
		r.mu.Lock()
		e := r.interfaceAddr
		// Answer only if the kernel will not (NeedsAnswer), and only while this host's lease for the VIP lasts (fence.IsOpen).
		isForVIP := e != nil && q.For == e.Addr
		mustAnswer := isForVIP && a.host.NeedsAnswer(*e) && a.fence.IsOpen(e.Addr)
		if mustAnswer {
			_ = a.host.Answer(*e, q) // after a failure, the neighbour asks again
		}
		r.mu.Unlock()
		if mustAnswer {
			// Update the asker's neighbour entry, as the kernel would if it answered. That fails harmlessly if there is no
			// entry.
			_ = a.host.Learn(*e, q)
		}
	}
}

func (r *responder) setInterfaceAddr(e *layer2.InterfaceAddr) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.interfaceAddr = e
}
