package netfilter

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
)

func (t Target) String() string {
	s := t.CIDR.String()
	if len(t.Except) > 0 {
		s += " except " + join(t.Except)
	}
	for _, p := range t.Ports {
		s += fmt.Sprintf(" %d/%s", p.Protocol, p.Ports)
	}
	if t.Tier > 0 {
		s += fmt.Sprintf(" tier %d", t.Tier)
	}
	return fmt.Sprintf("%s: %#x", s, t.Value)
}

func (s Socket) String() string { return fmt.Sprintf("%s %d/%d", s.Addr, s.Protocol, s.Port) }

func (s Sender) String() string { return fmt.Sprintf("%s@%s", s.Inner, s.Outer) }

func (p Ports) String() string { return fmt.Sprintf("%d-%d", p.First, p.Last) }

func (m Masked) String() string { return fmt.Sprintf("%#x/%#x", m.Value, m.Mask) }

// String returns the rule on one line: its match, its counter and action, and its reason.
func (r Rule) String() string {
	parts := []string{r.Match.String()}
	if r.Count != "" {
		parts = append(parts, "count "+r.Count)
	}
	if a := actionText(r.Action); a != "" {
		parts = append(parts, a)
	}
	s := strings.TrimSpace(strings.Join(parts, " -> "))
	if r.Why != "" {
		s += "  # " + r.Why
	}
	return s
}

func (m Match) String() string {
	var parts []string
	add := func(set bool, format string, args ...any) {
		if set {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	add(m.In != "", "in %s", m.In)
	add(m.NotIn != "", "in not %s", m.NotIn)
	add(m.InSet != "", "in one of %s", m.InSet)
	add(m.WrongInterface, "in by the wrong interface")
	add(m.Unprivileged, "not by root")
	add(m.SrcNotLocal, "from another host's address")
	add(m.Out != "", "out %s", m.Out)
	add(m.NotOut != "", "out not %s", m.NotOut)
	add(m.BeforeSNAT, "by its source before snat")
	add(m.Src.IsValid(), "from %s", m.Src)
	add(m.SrcNet.IsValid(), "from %s", m.SrcNet)
	add(m.SrcSet != "", "from %s", m.SrcSet)
	add(m.NotSrcSet != "", "from not %s", m.NotSrcSet)
	add(m.Dst.IsValid(), "to %s", m.Dst)
	add(m.DstNet.IsValid(), "to %s", m.DstNet)
	add(m.DstSet != "", "to %s", m.DstSet)
	add(m.OriginalSrcSet != "", "originally from %s", m.OriginalSrcSet)
	add(m.OriginalDstSet != "", "originally to %s", m.OriginalDstSet)
	add(m.InnerSrcSet != "", "tunnelled for %s", m.InnerSrcSet)
	add(m.InnerDstSet != "", "tunnelled to %s", m.InnerDstSet)
	add(m.NotSenders != "", "by none of %s", m.NotSenders)
	add(m.NotSrcSocket != "", "from a socket not in %s", m.NotSrcSocket)
	add(m.DstLocal, "to this host")
	add(m.Percent != 0, "%d%% at random", m.Percent)
	add(len(m.Protocol) > 0, "%s", strings.Join(m.Protocol, "|"))
	add(m.SrcPorts != Ports{}, "source port %s", m.SrcPorts)
	add(m.SrcPortIn != nil, "source port in %v", m.SrcPortIn)
	add(m.DstPort != 0, "port %d", m.DstPort)
	add(m.Ping == Original, "a ping")
	add(m.Ping == Reply, "the answer to a ping")
	add(m.PingSequence != 0, "number %d", m.PingSequence)
	add(m.NotReset, "not reset")
	add(m.SYN, "SYN")
	add(m.Data, "with data")
	add(m.Received, "received")
	add(m.Unicast, "unicast")
	if m.ConnMarkIn != nil {
		add(true, "connmark in %#x/%#x", m.ConnMarkIn.Values, m.ConnMarkIn.Mask)
	}
	if m.DNSQuery != nil {
		add(true, "a question for %s at %d", m.DNSQuery.Name, m.DNSQuery.At)
	}
	add(m.NoDNSAnswer, "no DNS answer")
	add(m.Zone != 0, "zone %d", m.Zone)
	add(m.HostZone, "zone 0")
	add(m.NotZone != 0, "zone not %d", m.NotZone)
	add(m.State != "", "%s", m.State)
	add(m.Direction != "", "%s direction", m.Direction)
	for _, v := range []struct {
		what string
		mark *Masked
	}{{"mark", m.Mark}, {"mark not", m.NotMark}, {"connmark", m.ConnMark}, {"connmark not", m.NotConnMark}} {
		if v.mark != nil {
			add(true, "%s %s", v.what, *v.mark)
		}
	}
	add(m.Unselected != "", "source not in %s", m.Unselected)
	add(m.Unconfirmed, "unconfirmed")
	add(m.DNATed, "after dnat")
	add(m.SNATed, "after snat")
	add(m.Above.PerSecond > 0 && m.Above.Bytes, "above %d bytes/s", m.Above.PerSecond)
	add(m.Above.PerSecond > 0 && !m.Above.Bytes, "above %d packets/s", m.Above.PerSecond)
	if len(parts) == 0 {
		return "all"
	}
	return strings.Join(parts, ", ")
}

func actionText(a Action) string {
	switch a := a.(type) {
	case nil:
		return ""
	case Return:
		return "return"
	case Accept:
		return "accept"
	case Jump:
		return "jump " + a.Chain
	case Reset:
		return "reset"
	case Reject:
		return "reject"
	case Drop:
		return "drop"
	case Goto:
		return "goto " + a.Chain
	case SetMark:
		return "mark " + Masked(a).String()
	case SetConnMark:
		return "connmark " + Masked(a).String()
	case Zone:
		return fmt.Sprintf("zone %d", a.ID)
	case NoTrack:
		return "no tracking"
	case SNAT:
		to := a.To.String()
		if a.By != "" {
			to = "by " + a.By
		}
		if a.Ports == (Ports{}) {
			return "snat " + to
		}
		return fmt.Sprintf("snat %s ports %s", to, a.Ports)
	case DNAT:
		return "dnat by " + a.By
	case GotoBySource:
		return "goto by source" + formatByAddress(a)
	case GotoByDestination:
		return "goto by destination" + formatByAddress(a)
	case GotoByMark:
		return fmt.Sprintf("goto by mark/%#x%s", a.Mask, formatByNumber(a.To))
	case GotoByConnMark:
		return fmt.Sprintf("goto by connmark/%#x%s", a.Mask, formatByNumber(a.To))
	case KeepSource:
		return "keep source"
	case KeepDestination:
		return "keep destination"
	case Masquerade:
		return "masquerade"
	case MuteStates:
		return "mute states"
	case ReportEnd:
		return "report the end"
	case ClampMSS:
		return "clamp mss"
	case Classify:
		return "classify by " + a.By + formatByNumber(a.To)
	case Remember:
		return fmt.Sprintf("remember the call in %s for %s", a.Set, a.For)
	case CountConnMark:
		return fmt.Sprintf("count connmark/%#x%s", a.Mask, formatByNumber(a.Names))
	}
	return fmt.Sprintf("%T", a)
}

func formatByNumber(names map[uint32]string) string {
	var s string
	for _, v := range slices.Sorted(maps.Keys(names)) {
		s += fmt.Sprintf(" %#x:%s", v, names[v])
	}
	return s
}

func formatByAddress(names map[netip.Addr]string) string {
	var s string
	for _, a := range slices.SortedFunc(maps.Keys(names), netip.Addr.Compare) {
		s += fmt.Sprintf(" %s:%s", a, names[a])
	}
	return s
}

func join[T fmt.Stringer](list []T) string {
	parts := make([]string, 0, len(list))
	for _, v := range list {
		parts = append(parts, v.String())
	}
	return strings.Join(parts, " ")
}
