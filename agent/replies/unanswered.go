package replies

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/agent/ctmark"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/host/doctor"
)

// Flows helps to find the VIPs that do not work for this node. It counts the conntrack entries of pods' flows that have had no
// reply, and notes whether others have had one. It groups them by ct mark, which identifies the VIP.
type Flows struct {
	markOf ctmark.Reader
	// Portless are the unanswered flows of protocols without ports. If two pods use such a protocol with the same partner, the
	// gateway cannot tell their replies apart. Its kernel drops the second pod's flow, which then appears here.
	Portless []doctor.Portless
	// Tunnelling has the pods with a UDP flow to one of usualTunnelPorts, which probably run a tunnel of their own. Their UDP
	// checksums can be wrong while this node holds the VIP. A pod may be listed twice.
	Tunnelling    []netip.Addr
	unansweredTCP map[uint32]int             // by mark; only TCP is counted, because datagrams may need no reply
	answered      map[uint32]conntrack.Tuple // by mark, a connection that was answered recently
}

const (
	// answerWithin is how long a new connection may wait for a reply before it counts as unanswered.
	answerWithin = 2 * time.Second
	// answerCountsFor is how long an answered connection may be idle and still show that its VIP works. The kernel
	// keeps an unanswered connection for the same time.
	answerCountsFor = 2 * time.Minute
)

func newUnansweredFlows(markOf ctmark.Reader) *Flows {
	return &Flows{markOf: markOf, unansweredTCP: map[uint32]int{}, answered: map[uint32]conntrack.Tuple{}}
}

// add counts an entry that has been idle for the duration idleFor.
func (u *Flows) add(e *conntrack.Entry, idleFor time.Duration) {
	mark, answered := u.markOf(e), e.Status&conntrack.SeenReply != 0
	switch o := e.Original; {
	case e.Zone != 0 || mark == 0: // not a pod's flow through a VIP; a gateway on this node has a zone of its own
	case o.Protocol == unix.IPPROTO_TCP && answered:
		if idleFor < answerCountsFor {
			u.answered[mark] = o
		}
	case o.Protocol == unix.IPPROTO_TCP && idleFor > answerWithin:
		u.unansweredTCP[mark]++
	case o.Protocol == unix.IPPROTO_UDP && slices.Contains(usualTunnelPorts, o.DstPort):
		u.Tunnelling = append(u.Tunnelling, o.Src)
	case !answered && !slices.Contains(protocolsWithPorts, o.Protocol):
		name, known := portlessNames[o.Protocol]
		if !known {
			name = fmt.Sprintf("protocol %d", o.Protocol)
		}
		u.Portless = append(u.Portless, doctor.Portless{Pod: o.Src, To: o.Dst, Protocol: name})
	}
}

// Count returns the number of unanswered TCP connections through the mark's VIP. It returns 0 if another connection was answered
// recently, because the VIP then works.
func (u *Flows) Count(mark uint32) int {
	if u.Answered(mark) {
		return 0
	}
	return u.unansweredTCP[mark]
}

// Answered reports whether a connection through the mark's VIP was answered recently.
func (u *Flows) Answered(mark uint32) bool {
	_, answered := u.answered[mark]
	return answered
}

// noteworthy reports whether there are unanswered flows that the status must mention.
func (u *Flows) noteworthy() bool {
	for mark := range u.unansweredTCP {
		if u.Count(mark) > 0 {
			return true
		}
	}
	return len(u.Portless) > 0
}

// ICMP counts as a protocol with ports, because conntrack and SNAT use its echo ID as one.
var (
	portlessNames = map[uint8]string{
		unix.IPPROTO_ESP: "ESP", unix.IPPROTO_AH: "AH", unix.IPPROTO_GRE: "GRE",
		unix.IPPROTO_IPIP: "IP in IP", unix.IPPROTO_IPV6: "IPv6 in IP",
	}
	protocolsWithPorts = []uint8{unix.IPPROTO_TCP, unix.IPPROTO_UDP, unix.IPPROTO_SCTP, unix.IPPROTO_ICMP, unix.IPPROTO_ICMPV6}
)

// usualTunnelPorts are those of VXLAN, VXLAN-GPE and Geneve, and Linux's default for VXLAN.
var usualTunnelPorts = []uint16{4789, 4790, 6081, 8472}
