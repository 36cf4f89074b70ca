package audit

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"
)

// Question is a query of the audit log. It asks for the connections that overlap a range of time. A zero field matches any
// value.
type Question struct {
	From, To       time.Time
	Route          string
	Namespace, Pod string
	VIP            netip.Addr
	Port           uint16 // of the VIP
	Protocol       string
	// Partner is the other end. Port 0 matches any port.
	Partner netip.AddrPort
}

// matches reports whether a connection is one of those asked for, whatever its time.
func (q *Question) matches(r *Record) bool {
	return (q.Port == 0 || r.Port == q.Port) && (q.Route == "" || r.Route == q.Route) &&
		(q.Namespace == "" || r.Pod.Namespace == q.Namespace) && (q.Pod == "" || r.Pod.Name == q.Pod) &&
		(!q.VIP.IsValid() || r.VIP == q.VIP) && (q.Protocol == "" || r.Protocol == q.Protocol) &&
		(!q.Partner.IsValid() || r.Destination == q.Partner.Addr() && (q.Partner.Port() == 0 || q.Partner.Port() == r.DestinationPort))
}

// Search finds the connections of a Question in the records of any number of gateways. It passes an end record on at
// once, so its memory grows only with the connections that are open or have outlived a holder. A connection whose start
// is unknown is found, although it may have begun after the range.
type Search struct {
	Question
	// Found gets each record with its line. It must copy what it keeps, also the texts.
	Found func(r *Record, line string)
	// Partial says that another Search combines the results with those of other logs. Found then also gets the earlier
	// ends of connections that may have begun in such a log.
	Partial bool

	open  map[connection][]opened
	ended map[connection]int64 // the last end, in Unix milliseconds
}

// connection identifies the records that can belong to one connection.
type connection struct {
	vip, source, destination          [16]byte
	port, sourcePort, destinationPort uint16
	protocol                          [6]byte
}

func connectionOf(r *Record) connection {
	c := connection{
		vip: r.VIP.As16(), source: r.Source.As16(), destination: r.Destination.As16(),
		port: r.Port, sourcePort: r.SourcePort, destinationPort: r.DestinationPort,
	}
	copy(c.protocol[:], r.Protocol)
	return c
}

// opened is the record of a connection that may still have been open. An end record at or after until supersedes it.
type opened struct {
	until int64
	line  string
}

// endsInAnyOrder is for how many connections a Search remembers every end. Beyond that, a start must come before its
// end if both are in one log, as a gateway writes them.
const endsInAnyOrder = 10_000

// Add takes a start or end record, and its line.
func (s *Search) Add(r *Record, line string) {
	if !s.matches(r) || r.Start.After(s.To) || r.Event == StartEvent && r.Time.After(s.To) {
		return
	}
	if s.open == nil {
		s.open, s.ended = map[connection][]opened{}, map[connection]int64{}
	}
	c, at := connectionOf(r), r.Time.UnixMilli()
	if r.Event == StartEvent {
		s.keep(c, opened{at, line})
		return
	}
	if open, is := s.open[c]; is {
		if s.open[c] = slices.DeleteFunc(open, func(o opened) bool { return o.until <= at }); len(s.open[c]) == 0 {
			delete(s.open, c)
		}
	}
	inherited := r.TakenOver || r.Start.IsZero()
	if inherited || len(s.ended) < endsInAnyOrder {
		s.ended[c] = max(s.ended[c], at)
	}
	switch {
	case !r.Time.Before(s.From) || s.Partial && inherited:
		s.Found(r, line)
	case r.Reason == Stopped:
		s.keep(c, opened{at + 1, line})
	}
}

func (s *Search) keep(c connection, o opened) {
	if s.ended[c] < o.until {
		s.open[c] = append(s.open[c], opened{o.until, strings.Clone(o.line)})
	}
}

// Finish finds the connections that have no end on record. Call it after the last Add.
func (s *Search) Finish() {
	all := slices.Concat(slices.Collect(maps.Values(s.open))...)
	slices.SortFunc(all, func(a, b opened) int { return strings.Compare(a.line, b.line) })
	for _, o := range all {
		var r Record
		if r.Parse(o.line) == nil {
			s.Found(&r, o.line)
		}
	}
	s.open = nil
}
