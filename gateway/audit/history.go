package audit

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// History tells where a search of the audit logs may miss connections (see Gaps). For that it collects three things from the
// logs: the time that each log covers, who held each VIP (HolderEvent), and where records are missing (LostEvent).
type History struct {
	Spans   []Span   `json:"spans"`
	Holders []Record `json:"holders"`
	Losses  []Loss   `json:"losses"`

	spanIndex map[string]int // by gateway: its index in Spans, for the log that is being read
}

// Span is the time from the first record of one run of a gateway to its last, in one log. The functions below also use it for any
// time range.
type Span struct {
	Gateway  string
	From, To time.Time

	// These are as in Record, for the last line that was read.
	run  time.Time
	line uint64
}

// linesMissing is the Cause of the Loss that a reader finds by the numbers of the lines.
const linesMissing = "a file of its log is missing, truncated or compressed"

// Loss is a LostEvent record, with the time of its gateway's previous line. That time is zero if there is no such line.
type Loss struct {
	Record   Record
	Previous time.Time
}

// Add processes the next record of the log that is being read. Call EndLog after a log's last record.
func (h *History) Add(r *Record) {
	var previous time.Time
	// Most logs have one gateway, whose Span is then the last one. That saves the map lookup.
	i, known := len(h.Spans)-1, len(h.spanIndex) == 1 && h.Spans[len(h.Spans)-1].Gateway == r.Gateway
	if !known {
		i, known = h.spanIndex[r.Gateway]
	}
	// A new run does not show that the end of the previous run was read, so it gets its own Span. If it begins with a LostEvent,
	// that record makes the gap.
	if known && (r.Line != 1 || r.Event == LostEvent) {
		s := &h.Spans[i]
		if r.Line > 1 && (r.Line != s.line+1 || !r.Run.Equal(s.run)) {
			h.addMissingLines(s, r.Time)
		}
		previous = earlierOf(s.To, r.Time)
		s.From, s.To = earlierOf(s.From, r.Time), laterOf(s.To, r.Time)
		if s.line++; r.Line != 0 {
			s.run, s.line = r.Run, r.Line
		}
	} else {
		if h.spanIndex == nil {
			h.spanIndex = map[string]int{}
		}
		h.spanIndex[r.Gateway] = len(h.Spans)
		h.Spans = append(h.Spans, Span{r.Gateway, r.Time, r.Time, r.Run, r.Line})
	}
	switch r.Event {
	case HolderEvent:
		h.Holders = append(h.Holders, *r)
	case LostEvent:
		h.Losses = append(h.Losses, Loss{*r, previous})
	}
}

// addMissingLines records that the lines between the span's end and the time until were not read.
func (h *History) addMissingLines(s *Span, until time.Time) {
	r := Record{Time: laterOf(s.To, until), Event: LostEvent, Gateway: s.Gateway, Cause: linesMissing}
	h.Losses = append(h.Losses, Loss{r, s.To})
}

// Progress is what a log's writer has last said about the log. It is zero if that is unknown.
type Progress struct {
	Complete time.Time // the log has all records up to this time
	Run      time.Time // as in Record
	Lines    uint64    // how many lines that run had written
}

// EndLog marks the end of one log.
func (h *History) EndLog(writer string, p Progress) {
	if i, known := h.spanIndex[writer]; known {
		s := &h.Spans[i]
		if p.Lines > 0 && (s.line < p.Lines || !s.run.Equal(p.Run)) {
			h.addMissingLines(s, p.Complete)
		}
		s.To = laterOf(s.To, p.Complete)
	}
	h.spanIndex = nil
}

// Merge adds the History of other logs.
func (h *History) Merge(o History) {
	h.Spans, h.Holders, h.Losses = append(h.Spans, o.Spans...), append(h.Holders, o.Holders...), append(h.Losses, o.Losses...)
}

// Gap is a time range in which the logs may lack records.
type Gap struct {
	From    time.Time  `json:"from"`
	To      time.Time  `json:"to"`
	VIP     netip.Addr `json:"vip,omitzero"`      // zero if no log names a holder
	Gateway string     `json:"gateway,omitempty"` // the VIP's holder
	// Cause is that of a LostEvent. It is empty if the gap has another reason: Unaudited, or the holder's log was not read or
	// does not cover the time.
	Cause string `json:"cause,omitempty"`
	// Unaudited names the routes that were not audited, in words. Only UnauditedGaps sets it.
	Unaudited string `json:"unaudited,omitempty"`
}

const (
	// holderRecordSkew is how far the times may differ at which two gateways record the same change of a VIP's holder.
	holderRecordSkew = 5 * time.Second
	// maxWriteDelay is how long after its time a record may be written. With conntrack accounting, a closed connection's record
	// waits for the final byte counts: two minutes for the entry to expire, and up to one more for the kernel to collect it.
	maxWriteDelay = 3 * time.Minute
)

// term is a period in which one gateway held a VIP. It is not an election term.
type term struct {
	vip      netip.Addr
	holder   string
	from, to time.Time
}

// holdersOf returns the HolderEvent records for one egress IP, sorted by VIP and time. source is a VIP, or an address in a VIP's
// block (a CIDR of further egress IPs). If source is zero, it returns the records of all VIPs.
func (h *History) holdersOf(source netip.Addr) []Record {
	all := slices.DeleteFunc(slices.Clone(h.Holders), func(r Record) bool {
		return source.IsValid() && r.VIP != source && !r.Block.Contains(source)
	})
	slices.SortStableFunc(all, func(a, b Record) int { return cmp.Or(a.VIP.Compare(b.VIP), a.Time.Compare(b.Time)) })
	return all
}

// HoldersAt returns what each gateway last recorded about each VIP's holder, up to the time at. source is as in holdersOf.
func (h *History) HoldersAt(source netip.Addr, at time.Time) []Record {
	all := slices.DeleteFunc(h.holdersOf(source), func(r Record) bool { return r.Time.After(at) })
	slices.Reverse(all)
	slices.SortStableFunc(all, func(a, b Record) int { return cmp.Or(a.VIP.Compare(b.VIP), strings.Compare(a.Gateway, b.Gateway)) })
	return slices.CompactFunc(all, func(a, b Record) bool { return a.VIP == b.VIP && a.Gateway == b.Gateway })
}

// termsOf returns the terms that sorted holder records show. The last term of each VIP lasts until end.
func termsOf(holders []Record, end time.Time) (terms []term) {
	var current *term
	for _, r := range holders {
		if current != nil && current.vip == r.VIP {
			// An empty Holder says that the record's writer has stopped holding the VIP. So it ends only the writer's own term.
			if r.Holder == current.holder || r.Holder == "" && r.Gateway != current.holder {
				continue
			}
			current.to = r.Time
		}
		if current = nil; r.Holder != "" {
			terms = append(terms, term{r.VIP, r.Holder, r.Time, end})
			current = &terms[len(terms)-1]
		}
	}
	return terms
}

// Gaps returns the times between from and to in which a connection may have ended without a record in these logs, sorted. source
// is as in holdersOf. A gap has one of these reasons:
//   - The logs of the VIP's holder do not cover the time.
//   - The holder has failed, or has lost events.
//   - No holder is known.
func (h *History) Gaps(source netip.Addr, from, to time.Time) []Gap {
	var gaps []Gap
	add := func(g Gap) {
		if !g.From.After(to) && g.To.After(from) && !g.To.Before(g.From) {
			g.From, g.To = laterOf(g.From, from), earlierOf(g.To, to)
			gaps = append(gaps, g)
		}
	}
	holders := h.holdersOf(source)
	var held []Span
	for _, t := range termsOf(holders, to) {
		held = append(held, Span{From: t.from, To: t.to})
		if t.to.Before(from) {
			continue
		}
		for _, s := range uncovered(t.from, t.to, h.coveredSpans(t, holders)) {
			add(Gap{From: s.From, To: s.To, VIP: t.vip, Gateway: t.holder})
		}
		for _, l := range h.Losses {
			switch r := &l.Record; {
			case r.Cause == HolderFailed:
				// The gateway that takes over from a failed holder writes this record. If it was written when this term ended,
				// then this term's holder is the one that failed, and may not have written its last records. If t.to == to, the
				// term has not ended.
				if r.Time.Sub(t.to).Abs() <= holderRecordSkew && t.to != to {
					gapStart := laterOf(t.from, t.to.Add(-maxWriteDelay))
					add(Gap{From: gapStart, To: t.to, VIP: t.vip, Gateway: t.holder, Cause: r.Cause})
				}
			case r.Gateway == t.holder: // the holder has lost events since its previous line
				gapStart := laterOf(t.from, l.Previous.Add(-maxWriteDelay))
				gapEnd := earlierOf(t.to, r.Time)
				add(Gap{From: gapStart, To: gapEnd, VIP: t.vip, Gateway: t.holder, Cause: cmp.Or(r.Cause, "unknown")})
			}
		}
	}
	for _, s := range uncovered(time.Time{}, to, held) { // the times without a known holder
		add(Gap{From: s.From, To: s.To})
	}
	return mergeGaps(gaps)
}

// coveredSpans returns the parts of a term for which its holder's log has been read. A part begins at a record in which the
// holder names itself, and ends where the log with that record ends.
//
// Another log of the same gateway does not count. If a gateway's pod has moved from node A to node B, it has a log on each. Only
// B's log has the connections of a term on B.
func (h *History) coveredSpans(t term, holders []Record) (spans []Span) {
	i, _ := slices.BinarySearchFunc(holders, t.from.Add(-holderRecordSkew), func(r Record, at time.Time) int {
		return cmp.Or(r.VIP.Compare(t.vip), r.Time.Compare(at))
	})
	for _, r := range holders[i:] {
		if r.VIP != t.vip || r.Time.After(t.to.Add(holderRecordSkew)) {
			break
		}
		if r.Gateway != t.holder || r.Holder != t.holder {
			continue
		}
		for _, s := range h.Spans {
			if s.Gateway == t.holder && !r.Time.Before(s.From) && !r.Time.After(s.To) {
				spans = append(spans, Span{From: r.Time, To: s.To})
			}
		}
	}
	return spans
}

// uncovered returns the parts of a range that no span covers, and that are longer than holderRecordSkew. Without any span, it
// returns the whole range, however short. It sorts the spans.
func uncovered(from, to time.Time, spans []Span) (parts []Span) {
	if len(spans) == 0 {
		return []Span{{From: from, To: to}}
	}
	slices.SortFunc(spans, func(a, b Span) int { return a.From.Compare(b.From) })
	for _, s := range append(spans, Span{From: to, To: to}) {
		if end := earlierOf(s.From, to); end.Sub(from) > holderRecordSkew {
			parts = append(parts, Span{From: from, To: end})
		}
		from = laterOf(from, s.To)
	}
	return parts
}

// mergeGaps sorts the gaps by time, and joins those that overlap and differ only in their times.
func mergeGaps(gaps []Gap) []Gap {
	slices.SortFunc(gaps, func(a, b Gap) int {
		return cmp.Or(a.From.Compare(b.From), a.VIP.Compare(b.VIP), strings.Compare(a.Gateway, b.Gateway), strings.Compare(a.Cause, b.Cause))
	})
	out, last := []Gap{}, map[Gap]int{}
	for _, g := range gaps {
		kind := Gap{VIP: g.VIP, Gateway: g.Gateway, Cause: g.Cause, Unaudited: g.Unaudited}
		if i, seen := last[kind]; seen && !g.From.After(out[i].To) {
			out[i].To = laterOf(out[i].To, g.To)
			continue
		}
		last[kind] = len(out)
		out = append(out, g)
	}
	return out
}

func earlierOf(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}
	return a
}

func laterOf(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
