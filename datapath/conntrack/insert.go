package conntrack

import (
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// The attributes of a NAT range (include/uapi/linux/netfilter/nfnetlink_conntrack.h).
const (
	ctaNATMinIPv4 = 1
	ctaNATMaxIPv4 = 2
	ctaNATProto   = 3
	ctaNATMinIPv6 = 4
	ctaNATMaxIPv6 = 5

	ctaNATMinPort = 1
	ctaNATMaxPort = 2
)

// Insert creates an entry, with its translation, that Dump or a Listener returned on another host. The connection then
// continues here, whichever side sends first. If the entry exists already, the error matches fs.ErrExist.
func Insert(e Entry) error { return execute(e, (*Entry).insertion, "create") }

// Update sets the timeout, status, TCP state and mark of the entry with e's original tuple and zone. Fields that are
// zero in e stay unchanged, but a TCP entry always becomes liberal: its windows are no longer checked. Status bits can
// only be added, and the translation cannot change. If there is no such entry, the error matches fs.ErrNotExist.
func Update(e Entry) error { return execute(e, (*Entry).update, "update") }

// insertion builds the request that creates the entry.
func (e *Entry) insertion(r *netlink.Request, seq uint32) error {
	if e.Timeout < time.Second {
		return fmt.Errorf("its timeout is %s, give it one of a second or more", e.Timeout)
	}
	untranslated := e.Original.Inverse()
	e.begin(r, newEntry, unix.NLM_F_CREATE|unix.NLM_F_EXCL, seq)
	// The entry comes without its TCP windows, so conntrack must not check them. It would call valid packets invalid.
	e.putState(r, liberal)
	// Send the reply tuple as it is before NAT, and let NAT attributes change it. The kernel would accept the translated tuple
	// too. But it sets IPS_SRC_NAT and IPS_DST_NAT only if a translation changes the tuple (nf_nat_setup_info), and without those
	// bits it translates no packet.
	untranslated.put(r, ctaTupleReply)
	if e.Reply != untranslated {
		e.putSourceNAT(r) // also for an entry that only has DNAT, or the kernel may choose another source port
	}
	if e.Reply.Src != untranslated.Src || e.Reply.SrcPort != untranslated.SrcPort {
		putNAT(r, ctaNATDst, e.Reply.Src, e.Reply.SrcPort)
	}
	r.End()
	return nil
}

// update builds the request that changes the entry. Like an insertion, it is an IPCTNL_MSG_CT_NEW.
func (e *Entry) update(r *netlink.Request, seq uint32) error {
	e.begin(r, newEntry, 0, seq)
	e.putState(r, liberal)
	r.End()
	return nil
}

// putState appends the attributes that may change during the life of an entry. flags are the TCP flags of conntrack to set, in
// both directions.
func (e *Entry) putState(r *netlink.Request, flags flagChange) {
	if e.Timeout != 0 {
		r.Put32(ctaTimeout, uint32(e.Timeout/time.Second))
	}
	if e.Status != 0 {
		// Without CONFIRMED the kernel returns EBUSY. It sets the NAT bits itself.
		r.Put32(ctaStatus, e.Status&(SeenReply|Assured)|confirmed)
	}
	if e.Mark != 0 {
		r.Put32(ctaMark, e.Mark)
	}
	if e.TCPState >= tcpFinWait {
		// Conntrack sets this flag when it sees the first FIN. Without it, a SYN from the same port would not replace the
		// entry in TIME_WAIT, and would pass as a packet of the old connection (nf_conntrack_tcp_packet).
		const closeInit = 0x04
		flags.value, flags.mask = flags.value|closeInit, flags.mask|closeInit
	}
	if e.Original.Protocol == unix.IPPROTO_TCP && (e.TCPState != 0 || flags.mask != 0) {
		info := r.Nest(ctaProtoInfo)
		tcp := r.Nest(ctaProtoInfoTCP)
		if e.TCPState != 0 {
			r.Put(ctaTCPState, e.TCPState)
		}
		if flags.mask != 0 {
			r.Put(ctaTCPFlagsOrig, flags.value, flags.mask)
			r.Put(ctaTCPFlagsReply, flags.value, flags.mask)
		}
		r.Close(tcp)
		r.Close(info)
	}
}

// putSourceNAT requests a source translation to exactly the destination of the reply tuple.
func (e *Entry) putSourceNAT(r *netlink.Request) {
	port := e.Reply.DstPort
	if e.Reply.icmp() {
		port = e.Reply.ICMPID
	}
	putNAT(r, ctaNATSrc, e.Reply.Dst, port)
}

// putNAT appends a NAT range of one address and one port, or one ICMP id.
func putNAT(r *netlink.Request, side uint16, addr netip.Addr, port uint16) {
	nat := r.Nest(side)
	putAddr(r, addr, ctaNATMinIPv4, ctaNATMinIPv6)
	putAddr(r, addr, ctaNATMaxIPv4, ctaNATMaxIPv6)
	proto := r.Nest(ctaNATProto)
	r.Put16(ctaNATMinPort, port)
	r.Put16(ctaNATMaxPort, port)
	r.Close(proto)
	r.Close(nat)
}
