package conntrack

import (
	"cmp"
	"errors"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/flows"
)

// This file connects conntrack to replication. It converts the holder's entries and events to the flows and changes that are
// sent to the standbys (package flows), and writes received ones back as entries. A callback is an inbound connection to a VIP,
// which the holder DNATs to a pod.

// States of a TCP entry, beside TCPEstablished, that matter here
// (include/uapi/linux/netfilter/nf_conntrack_tcp.h).
const (
	tcpFinWait  uint8 = 4
	tcpLastAck  uint8 = 6
	tcpTimeWait uint8 = 7
	tcpClose    uint8 = 8
)

// Over reports whether a TCP connection has ended: both sides have closed it, or one has reset it.
func (e *Entry) Over() bool { return e.TCPState == tcpTimeWait || e.TCPState == tcpClose }

// Open reports whether a TCP connection is established or half closed.
func (e *Entry) Open() bool { return e.TCPState >= TCPEstablished && !e.Over() }

// PickedUp reports whether conntrack has picked up an outgoing TCP connection mid-stream, and has seen no reply since.
func (e *Entry) PickedUp() bool {
	return e.TCPState == TCPEstablished && e.Status&SeenReply == 0 && !e.Callback()
}

// TimeWait reports whether both sides have closed a TCP connection, whose entry only waits for late packets.
func (e *Entry) TimeWait() bool { return e.TCPState == tcpTimeWait }

// WasReset reports whether a reset ended a TCP connection.
func (e *Entry) WasReset() bool { return e.TCPState == tcpClose }

// ResetAfterSYNACK reports whether a reset has just ended a TCP handshake after the SYN-ACK, as HAProxy's health checks do. A
// reset that answers the SYN deletes the entry without an update.
func (ev *Event) ResetAfterSYNACK() bool {
	return ev.Kind == Updated && ev.Entry.WasReset() && ev.Entry.Status&(SeenReply|Assured) == SeenReply
}

// Scope selects the entries of one VIP: those in Zone that match Mark, and that were SNATed to the VIP or arrived at it. Its
// methods read and change no other entry.
type Scope struct {
	VIP  netip.Addr
	Zone uint16
	Mark Mark
	// Anchor, if valid, is the private address that a cloud maps to the VIP, and stands for the VIP in this host's entries.
	// Flows have the VIP, so that they suit every gateway.
	Anchor netip.Addr
	// Block is the CIDR of further egress IPs that moves with the VIP, if it has one.
	Block netip.Prefix
}

// source returns the address that this host's entries have for the VIP.
func (s Scope) source() netip.Addr { return cmp.Or(s.Anchor, s.VIP) }

// Filter selects at least the entries of the scope.
func (s Scope) Filter() Filter { return Filter{Mark: s.Mark, Zone: s.Zone} }

// Has reports whether the entry belongs to the scope.
func (s Scope) Has(e *Entry) bool {
	hasSource := e.VIP() == s.source() || s.Block.Contains(e.VIP())
	return e.Zone == s.Zone && hasSource && e.Mark&s.Mark.Mask == s.Mark.Value
}

// Flow converts an entry to the flow that is replicated, and reports whether it needs replicating. Only TCP, UDP and ICMP echo
// connections do, once both sides have sent and until they end. No other connection would be harmed if a failover lost its
// entry.
func (s Scope) Flow(e *Entry) (flows.Flow, bool) {
	f, ours := s.toFlow(e)
	ours = ours && e.Status&SeenReply != 0
	if e.Original.Protocol == unix.IPPROTO_TCP {
		return f, ours && e.TCPState >= TCPEstablished && e.TCPState <= tcpLastAck
	}
	return f, ours
}

// toFlow converts an entry to a flow, and reports whether the entry is in the scope and could ever need replicating.
func (s Scope) toFlow(e *Entry) (flows.Flow, bool) {
	t := e.Original
	f := flows.Flow{
		Key:    flows.Key{Src: t.Src, Dst: t.Dst, SrcPort: t.SrcPort, DstPort: t.DstPort, Protocol: t.Protocol},
		Port:   e.Reply.DstPort,
		Status: uint8(e.Status & (SeenReply | Assured)), State: e.TCPState, Mark: e.Mark,
	}
	callback := e.Callback()
	switch {
	case callback:
		f.Dst, f.To = s.VIP, netip.AddrPortFrom(e.Reply.Src, e.Reply.SrcPort)
	case e.Reply.Src != t.Dst || e.Reply.SrcPort != t.DstPort:
		return f, false // a Service on this host changed the destination: the entry is not ours
	case s.Block.Contains(e.Reply.Dst):
		f.BlockAddr = e.Reply.Dst
	}
	if !s.Has(e) {
		return f, false
	}
	switch t.Protocol {
	case unix.IPPROTO_TCP, unix.IPPROTO_UDP:
		return f, true
	case unix.IPPROTO_ICMP, unix.IPPROTO_ICMPV6:
		if callback {
			return f, false
		}
		f.SrcPort, f.DstPort = t.Ports()
		f.Port = e.Reply.ICMPID
		_, echo := echoInverse[[2]uint8{t.Protocol, t.ICMPType}]
		return f, echo
	}
	return f, false
}

// Change converts an event to the change that is replicated. It returns false if the standbys need none.
//
// For TCP, three events are replicated: the connection is established, the first FIN, and the close. The states between the
// first FIN and the close are not. A standby that takes over learns them from packets, and all of them have short timeouts
// anyway. Updates that this process requested, such as a new timeout, stay local.
//
// Without the first FIN, a new holder would never see a half-closed connection end. A client that then reconnects from the same
// port would lose its first SYN.
func (s Scope) Change(ev *Event) (flows.Change, bool) {
	e := &ev.Entry
	switch {
	case ev.Kind == Updated && ev.ByThisProcess:
		return flows.Change{}, false
	// A connection's end is replicated once: when it closes or, if it has not closed, when its entry is destroyed.
	case (ev.Kind == Destroyed) != e.Over():
		f, ours := s.toFlow(e)
		return flows.Change{Op: flows.Delete, Flow: f}, ours && e.Status&SeenReply != 0 // unanswered ones were never replicated
	// Nothing is sent for the entry of a closed connection being destroyed, or for a state between the first FIN and the close.
	case ev.Kind == Destroyed || e.TCPState > tcpFinWait:
		return flows.Change{}, false
	}
	opened := e.TCPState == TCPEstablished // read before the state is filled in below
	keepsTCPState := ev.Kind == Updated && e.Original.Protocol == unix.IPPROTO_TCP && e.TCPState == 0
	if keepsTCPState && e.Status&SeenReply != 0 {
		// An update has a TCP state only if the state has changed. A reply without a change of state means that conntrack picked
		// the connection up in the middle: the entry was established from its first packet on.
		e.TCPState = TCPEstablished
	}
	f, replicated := s.Flow(e)
	return flows.Change{Op: flows.Put, Flow: f, Opened: opened}, replicated
}

// Entry converts a flow to an entry for this host. The scope's bits of the mark get this host's value.
func (s Scope) Entry(f flows.Flow) Entry {
	e := Entry{
		Original: Tuple{Src: f.Src, Dst: f.Dst, Protocol: f.Protocol}.WithPorts(f.SrcPort, f.DstPort),
		Zone:     s.Zone, Mark: f.Mark&^s.Mark.Mask | s.Mark.Value, Status: uint32(f.Status), TCPState: f.State,
	}
	e.Reply = e.Original.Inverse()
	if f.Callback() {
		e.Original.Dst, e.Reply.Src, e.Reply.SrcPort = s.source(), f.To.Addr(), f.To.Port()
	} else {
		e.Reply.Dst = cmp.Or(f.BlockAddr, s.source())
	}
	if e.Original.icmp() {
		e.Reply.ICMPID = f.Port
	} else {
		e.Reply.DstPort = f.Port
	}
	return e
}

// hasSNATAddress reports whether this host has the flow's SNAT address. It may not, if the flow comes from a gateway that is
// configured with another block.
func (s Scope) hasSNATAddress(f flows.Flow) bool {
	return !f.BlockAddr.IsValid() || s.Block.Contains(f.BlockAddr)
}

// Flows returns the scope's flows in this host's kernel.
func (s Scope) Flows() ([]flows.Flow, error) { return collect(s.Filter(), s.Flow) }

// PossibleFlows is like Flows, but also returns the entries that need no replicating at present, such as unanswered or closed
// ones. A standby compares these with the holder's snapshot, and deletes those that the holder does not have.
func (s Scope) PossibleFlows() ([]flows.Flow, error) { return collect(s.Filter(), s.toFlow) }

// RestoreForHolder prepares the scope's entries for a host that forwards their packets from now on (see
// Timeouts.UpdateForHolder), and returns how many it had to change.
func (s Scope) RestoreForHolder(w *Writer, t Timeouts) (int, error) {
	return s.updateEach(w, func(e *Entry) (Entry, bool) {
		changed, needsUpdate := t.UpdateForHolder(*e)
		return changed, needsUpdate && s.Has(e)
	})
}

// KeepAsStandby gives the scope's flows a standby's timeouts, as Apply would, on a host that no longer forwards their packets.
// It returns how many it had to change.
func (s Scope) KeepAsStandby(w *Writer, t Timeouts) (int, error) {
	return s.updateEach(w, func(e *Entry) (Entry, bool) {
		_, is := s.Flow(e)
		changed, needsUpdate := t.UpdateForStandby(*e)
		return changed, needsUpdate && is
	})
}

func (s Scope) updateEach(w *Writer, change func(*Entry) (Entry, bool)) (int, error) {
	changed, err := collect(s.Filter(), change)
	if err != nil {
		return 0, err
	}
	return len(changed), w.Update(changed)
}

// Apply writes changes from another host to the kernel. timeoutOf returns each entry's timeout, which no packet will refresh
// here.
func (s Scope) Apply(w *Writer, changes []flows.Change, timeoutOf func(Entry) time.Duration) error {
	// A change with flows.Replace goes into both lists: the old entry is deleted, and the new one created.
	put, ended := w.put[:0], w.ended[:0]
	for _, c := range changes {
		e := s.Entry(c.Flow)
		if c.Op != flows.Put {
			ended = append(ended, e)
		}
		if c.Op != flows.Delete && s.hasSNATAddress(c.Flow) {
			e.Timeout = timeoutOf(e)
			put = append(put, e)
		}
	}
	w.put, w.ended = put, ended
	if err := w.Delete(ended); err != nil {
		return err
	}
	if fit := w.roomFor(len(put)); fit < len(put) { // the table is nearly full: create what fits, and only update the rest
		return errors.Join(w.Put(put[:fit]), w.updateWithoutRoom(put[fit:]))
	}
	return w.Put(put)
}

// Adopt writes changes for connections whose packets pass through this host from now on. The changes come from another gateway's
// table, and their connections may have ended since. So if an existing entry has the tuple of a new one, the existing entry
// stays.
func (s Scope) Adopt(w *Writer, changes []flows.Change, t Timeouts) error {
	var add, ended []Entry
	for _, c := range changes {
		e := s.Entry(c.Flow)
		if c.Op != flows.Put {
			ended = append(ended, e)
		}
		if c.Op != flows.Delete && s.hasSNATAddress(c.Flow) {
			e.Timeout = t.Normal(e)
			add = append(add, e)
		}
	}
	if err := w.Delete(ended); err != nil {
		return err
	}
	return w.Add(add)
}
