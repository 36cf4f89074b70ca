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
	Port           uint16 // the port at the VIP, which is the source port after SNAT
	Protocol       string
	// Partner is the other end. Port 0 matches any port.
	Partner netip.AddrPort
}

// matches reports whether a connection is one of those asked for, whatever its time.
func (q *Question) matches(r *Record) bool {
	pod := isAnyOr(q.Namespace, r.Pod.Namespace) && isAnyOr(q.Pod, r.Pod.Name)
	source := isAnyOr(q.Route, r.Route) && isAnyOr(q.VIP, r.VIP) && isAnyOr(q.Port, r.Port)
	isPartner := r.Destination == q.Partner.Addr() && isAnyOr(q.Partner.Port(), r.DestinationPort)
	destination := isAnyOr(q.Protocol, r.Protocol) && (isPartner || !q.Partner.IsValid())
	return pod && source && destination
}

// isAnyOr reports whether a part of a question is left open, or asks for the value.
func isAnyOr[T comparable](asked, value T) bool {
	var open T
	return asked == open || asked == value
}

// Search finds the connections of a Question in the records of any number of gateways. A connection has an end record, and may
// have start records. If its start time is unknown, the connection counts as a match, although it may have begun after To.
//
// Search passes an end record to Found at once. So its memory grows only with the connections that are open, or that have moved
// to another holder.
type Search struct {
	Question
	// Found gets each matching record with its line of the log. It must copy whatever it keeps, including the strings.
	Found func(r *Record, line string)
	// Partial is set if this Search sees only some gateways' logs, and another Search combines the results. Found then also gets
	// some ends from before From.
	//
	// For example, From is 12:00. A connection starts on gateway A at 11:00, fails over, and ends on gateway B at 11:30. B must
	// report that end. Otherwise the combining Search would see only A's start, and take the connection for still open.
	Partial bool

	open  map[connection][]openRecord // the records that no end has superseded yet
	ended map[ending]int64            // the last end, in Unix milliseconds
}

// ending says whose open records an end record supersedes. A flow that has Moved ends only on its gateway, and may start again on
// the successor at an earlier time. Any other end has no gateway, and counts for all.
type ending struct {
	connection
	gateway string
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

// openRecord is a record after which its connection may still have been open: a start record, or the end record of a gateway
// that stopped. An end record at or after supersededFrom, in Unix milliseconds, closes the connection.
type openRecord struct {
	supersededFrom int64
	line           string
	gateway        string
}

// A start record may be added after its end, if the two are in different logs. So a Search remembers ends. Once it has
// mostRememberedEnds of them, it adds only those of connections that may have begun in another log. That is enough, because
// within one log a gateway writes a start before its end.
const mostRememberedEnds = 10_000

// Add takes a start or end record, and its line.
func (s *Search) Add(r *Record, line string) {
	// Skip the connections that do not match, or that began after the range. A start record without a start time is of a
	// connection that its gateway has noticed late.
	beganLater := r.Start.After(s.To) || (r.Event == StartEvent && r.Time.After(s.To.Add(OpenFoundAfter)))
	if !s.matches(r) || beganLater {
		return
	}
	if s.open == nil {
		s.open, s.ended = map[connection][]openRecord{}, map[ending]int64{}
	}
	c, at := connectionOf(r), r.Time.UnixMilli()
	if r.Event == StartEvent {
		s.keepOpen(c, at, r, line)
		return
	}
	// From here on, r is an end record. It closes the open records that it supersedes.
	end := ending{connection: c}
	switch r.Reason {
	case Unobserved: // its time may be the start of the next connection with these ports
		at--
	case Moved:
		end.gateway = strings.Clone(r.Gateway)
	}
	if open, is := s.open[c]; is {
		superseded := func(o openRecord) bool {
			return o.supersededFrom <= at && (end.gateway == "" || end.gateway == o.gateway)
		}
		if s.open[c] = slices.DeleteFunc(open, superseded); len(s.open[c]) == 0 {
			delete(s.open, c)
		}
	}
	mayHaveBegunElsewhere := r.TakenOver || r.Start.IsZero() // its start may be in another gateway's log
	if mayHaveBegunElsewhere || len(s.ended) < mostRememberedEnds {
		s.ended[end] = max(s.ended[end], at)
	}
	switch {
	// Report an end that is not before the range, or that the combining Search needs (see Partial).
	case !r.Time.Before(s.From) || s.Partial && mayHaveBegunElsewhere:
		s.Found(r, line)
	case r.Reason == Stopped:
		// The gateway stopped before the range, but the connection may have continued. Only a later end supersedes that.
		s.keepOpen(c, at+1, r, line)
	}
}

// keepOpen stores r as open, unless an end that supersedes it was added already.
func (s *Search) keepOpen(c connection, supersededFrom int64, r *Record, line string) {
	if max(s.ended[ending{c, ""}], s.ended[ending{c, r.Gateway}]) < supersededFrom {
		s.open[c] = append(s.open[c], openRecord{supersededFrom, strings.Clone(line), strings.Clone(r.Gateway)})
	}
}

// Finish passes to Found the connections that have no end on record. Call it after the last Add.
func (s *Search) Finish() {
	all := slices.Concat(slices.Collect(maps.Values(s.open))...)
	slices.SortFunc(all, func(a, b openRecord) int { return strings.Compare(a.line, b.line) })
	// Each holder and each file lists a connection again. The earliest record stands for all.
	type podConnection struct {
		connection
		pod Pod
	}
	found := map[podConnection]bool{}
	for _, o := range all {
		var r Record
		if r.Parse(o.line) != nil {
			continue
		}
		if c := (podConnection{connectionOf(&r), r.Pod}); !found[c] {
			found[c] = true
			s.Found(&r, o.line)
		}
	}
	s.open = nil
}
