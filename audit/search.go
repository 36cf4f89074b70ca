package audit

import (
	"bytes"
	"cmp"
	"net/netip"
	"slices"
	"time"
)

// Question asks who had a port of a VIP at a given time.
type Question struct {
	At       time.Time
	Port     uint16
	VIP      netip.Addr // zero: any
	Protocol string     // "": any
	// Partner is the other end; zero: any. Port 0 matches any port.
	Partner netip.AddrPort
	// Within is how far the asker's clock may differ from the gateways'.
	Within time.Duration
}

// Answer is the result of a Search.
type Answer struct {
	// Found has the connections that had the port at that time: their end records, or their start records if no end is
	// on record. A connection whose start is unknown is included, although it may have begun later.
	Found []Record
	// Holders has, for each gateway and VIP, the last holder record up to that time.
	Holders []Record
	// Lost has the loss records from that time on. The answer may be among the lines that they stand for.
	Lost []Record
}

// Search collects an Answer from records in any order, of any number of gateways.
type Search struct {
	q       Question
	hint    []byte
	starts  []Record
	ends    []Record
	holders map[[2]string]Record // by gateway and VIP
	lost    []Record
}

// NewSearch returns a Search for the answer to q.
func NewSearch(q Question) *Search {
	return &Search{q: q, hint: appendNumber(nil, "port", uint64(q.Port))[1:], holders: map[[2]string]Record{}}
}

var (
	holderHint = []byte(`"event":"holder"`)
	lostHint   = []byte(`"event":"lost"`)
)

// Concerns reports, without parsing, whether a line that Append wrote can matter to the search.
func (s *Search) Concerns(text []byte) bool {
	return bytes.Contains(text, s.hint) || bytes.Contains(text, holderHint) || bytes.Contains(text, lostHint)
}

// Add keeps the record if it bears on the question.
func (s *Search) Add(r Record) {
	if s.q.VIP.IsValid() && r.VIP.IsValid() && r.VIP != s.q.VIP && !r.Block.Contains(s.q.VIP) {
		return
	}
	at, within := s.q.At, s.q.Within
	switch r.Event {
	case HolderEvent:
		name := [2]string{r.Gateway, r.VIP.String()}
		if last, ok := s.holders[name]; !r.Time.After(at) && (!ok || !r.Time.Before(last.Time)) {
			s.holders[name] = r
		}
		return
	case LostEvent:
		if !r.Time.Before(at.Add(-within)) {
			s.lost = append(s.lost, r)
		}
		return
	}
	if r.Port != s.q.Port || s.q.Protocol != "" && r.Protocol != s.q.Protocol || !s.q.matchesPartner(&r) {
		return
	}
	switch {
	case r.Event == StartEvent && !r.Time.After(at.Add(within)):
		s.starts = append(s.starts, r)
	case r.Event == EndEvent && !r.Start.After(at.Add(within)):
		s.ends = append(s.ends, r)
	}
}

// matchesPartner reports whether the record's partner is the one that is asked about.
func (q *Question) matchesPartner(r *Record) bool {
	return !q.Partner.IsValid() || r.Destination == q.Partner.Addr() && (q.Partner.Port() == 0 || q.Partner.Port() == r.DestinationPort)
}

// Answer returns what was found so far.
func (s *Search) Answer() Answer {
	a := Answer{Lost: slices.Clone(s.lost)}
	since := s.q.At.Add(-s.q.Within)
	for _, end := range s.ends {
		goesOn := end.Reason == Stopped && !slices.ContainsFunc(s.ends, func(later Record) bool {
			return sameConnection(end, later) && later.Time.After(end.Time)
		})
		if goesOn || !end.Time.Before(since) {
			a.Found = append(a.Found, end)
		}
	}
	for _, start := range s.starts {
		if !slices.ContainsFunc(s.ends, func(end Record) bool { return sameConnection(start, end) && !end.Time.Before(start.Time) }) {
			a.Found = append(a.Found, start)
		}
	}
	for _, h := range s.holders {
		a.Holders = append(a.Holders, h)
	}
	byTime := func(x, y Record) int {
		return cmp.Or(x.Time.Compare(y.Time), cmp.Compare(x.Gateway, y.Gateway), x.VIP.Compare(y.VIP), x.Source.Compare(y.Source),
			cmp.Compare(x.SourcePort, y.SourcePort), x.Destination.Compare(y.Destination), cmp.Compare(x.Protocol, y.Protocol))
	}
	slices.SortStableFunc(a.Found, byTime)
	slices.SortFunc(a.Holders, byTime)
	slices.SortStableFunc(a.Lost, byTime)
	return a
}

// sameConnection reports whether two records can belong to one connection.
func sameConnection(x, y Record) bool {
	return x.VIP == y.VIP && x.Protocol == y.Protocol && x.Source == y.Source && x.SourcePort == y.SourcePort &&
		x.Destination == y.Destination && x.DestinationPort == y.DestinationPort
}
