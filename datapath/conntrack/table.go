package conntrack

import (
	"errors"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// Status bits of an entry (include/uapi/linux/netfilter/nf_conntrack_common.h).
const (
	SeenReply uint32 = 1 << 1
	Assured   uint32 = 1 << 2
	DstNAT    uint32 = 1 << 5

	confirmed uint32 = 1 << 3
)

// TCPEstablished is the state of an entry whose connection both sides have opened
// (include/uapi/linux/netfilter/nf_conntrack_tcp.h).
const TCPEstablished uint8 = 3

// Entry is one tracked connection.
type Entry struct {
	Original, Reply Tuple
	Status          uint32
	Mark            uint32
	Zone            uint16
	Timeout         time.Duration // the time left, in whole seconds
	TCPState        uint8

	// Sent and Received count from when this host created the entry. They are zero unless Counted, which requires
	// net.netfilter.nf_conntrack_acct. Only a Dump and a Destroyed event carry them.
	Sent, Received Counters
	Counted        bool

	id         uint32     // CTA_ID: keeps Delete from hitting a later entry with the same tuple
	tcpFlags   uint8      // from a Dump: the IP_CT_TCP_FLAG_* bits that either direction has
	replyAcked bool       // from a Dump: the reply direction has sent an ACK (IP_CT_TCP_FLAG_MAXACK_SET)
	change     flagChange // the IP_CT_TCP_FLAG_* bits that an update sets or clears; see liberal.go
}

// Counters of one direction.
type Counters struct{ Packets, Bytes uint64 }

// Callback reports whether the connection is an inbound one, which came to a VIP and was forwarded to a pod: its destination
// address is translated and its source address is not. An outgoing connection has a translated source, and a translated
// destination too if it went through a Service.
func (e *Entry) Callback() bool {
	return e.Reply.Src != e.Original.Dst && e.Reply.Dst == e.Original.Src
}

// VIP returns the VIP of a gateway's entry: the original destination of a callback, otherwise the translated source. If a cloud
// maps the VIP to a private address of this host (an anchor), the result is that address; Anchors maps it back to the VIP.
func (e *Entry) VIP() netip.Addr {
	if e.Callback() {
		return e.Original.Dst
	}
	return e.Reply.Dst
}

// Pod returns the pod's address in a gateway's entry.
func (e *Entry) Pod() netip.Addr {
	if e.Callback() {
		return e.Reply.Src
	}
	return e.Original.Src
}

// ID returns the kernel's id, which distinguishes the entry from earlier and later ones with the same tuple.
func (e *Entry) ID() uint32 { return e.id }

// The message types and attributes of ctnetlink (include/uapi/linux/netfilter/nfnetlink_conntrack.h).
const (
	newEntry    = unix.NFNL_SUBSYS_CTNETLINK << 8   // IPCTNL_MSG_CT_NEW
	getEntries  = unix.NFNL_SUBSYS_CTNETLINK<<8 | 1 // IPCTNL_MSG_CT_GET
	deleteEntry = unix.NFNL_SUBSYS_CTNETLINK<<8 | 2 // IPCTNL_MSG_CT_DELETE

	ctaTupleOrig  = 1
	ctaTupleReply = 2
	ctaStatus     = 3
	ctaProtoInfo  = 4
	ctaNATSrc     = 6
	ctaTimeout    = 7
	ctaMark       = 8
	ctaCountOrig  = 9
	ctaCountReply = 10
	ctaID         = 12
	ctaNATDst     = 13
	ctaZone       = 18
	ctaMarkMask   = 21
)

// Delete removes an entry. One that is gone already is no error. If e came from Dump or a Listener on this host, the request
// carries its id, so a later entry with the same tuple is not deleted.
func Delete(e Entry) error {
	if err := execute(e, (*Entry).deletion, "delete"); !errors.Is(err, unix.ENOENT) {
		return err
	}
	return nil
}

func (e *Entry) deletion(r *netlink.Request, seq uint32) error {
	e.begin(r, deleteEntry, 0, seq)
	if e.id != 0 {
		r.Put32(ctaID, e.id)
	}
	r.End()
	return nil
}

// deletionByReply builds a request to delete whichever entry has e's reply tuple.
func (e *Entry) deletionByReply(r *netlink.Request, seq uint32) error {
	r.BeginNetfilter(deleteEntry, 0, seq, e.Original.family())
	e.Reply.put(r, ctaTupleReply)
	e.putZone(r)
	r.End()
	return nil
}

// begin starts a message that identifies the entry by its original tuple and zone.
func (e *Entry) begin(r *netlink.Request, message, flags uint16, seq uint32) {
	r.BeginNetfilter(message, flags, seq, e.Original.family())
	e.Original.put(r, ctaTupleOrig)
	e.putZone(r)
}

func (e *Entry) putZone(r *netlink.Request) {
	if e.Zone != 0 {
		r.Put16(ctaZone, e.Zone)
	}
}

// UpdateAll changes entries as Update does. One that is gone is no error.
func UpdateAll(entries []Entry) error {
	if len(entries) == 0 {
		return nil
	}
	w, err := NewWriter()
	if err != nil {
		return err
	}
	defer w.Close()
	return w.Update(entries)
}
