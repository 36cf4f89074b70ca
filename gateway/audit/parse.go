package audit

import (
	"net/netip"
	"strings"
	"time"
)

// parseConnection decodes the audit log's record of a connection's start or end. It accepts only the exact layout that Append
// writes, and is several times faster than encoding/json. It returns false for any other line. The record's strings share the
// line's memory.
func parseConnection(line string, r *Record) bool {
	c := cursor{rest: line}
	r.Time = c.time(`{"time":"`)
	if r.Event = Event(c.text(`,"event":"`)); r.Event != StartEvent && r.Event != EndEvent {
		return false
	}
	r.Gateway, r.Route = c.text(`,"gateway":"`), c.text(`,"route":"`)
	r.Pod = Pod{c.text(`,"namespace":"`), c.text(`,"pod":"`), c.text(`,"uid":"`), c.text(`,"node":"`)}
	r.Source, r.SourcePort = c.addr(`,"source":"`), c.port(`,"sourcePort":`)
	r.VIP, r.Port = c.addr(`,"vip":"`), c.port(`,"port":`)
	r.Destination = c.addr(`,"destination":"`)
	if c.skip(`,"destinationPort":`) {
		r.DestinationPort = c.port("")
	}
	r.Protocol, r.Callback = c.text(`,"protocol":"`), c.skip(`,"callback":true`)
	if !c.skip(`,"start":null`) {
		r.Start = c.time(`,"start":"`)
	}
	if r.Event == EndEvent {
		if !c.skip(`,"seconds":null`) {
			// The duration is checked, but not stored.
			c.number(`,"seconds":`, 64)
			c.digits(".")
		}
		if r.Counted = !c.skip(uncounted); r.Counted { // uncounted is the text of a record without byte and packet counts
			r.Sent.Bytes, r.Received.Bytes = c.number(`,"bytesSent":`, 64), c.number(`,"bytesReceived":`, 64)
			r.Sent.Packets, r.Received.Packets = c.number(`,"packetsSent":`, 64), c.number(`,"packetsReceived":`, 64)
		}
		r.TakenOver = c.skip(`,"takenOver":true`)
		if r.Answered = c.skip(`,"answered":true`); !r.Answered {
			c.need(c.skip(`,"answered":false`))
		}
		r.Reason = Reason(c.text(`,"reason":"`))
	}
	return !c.failed && c.rest == "}\n" && !r.Time.IsZero()
}

// cursor reads a line from left to right. Each method takes the text that must come before its value. A mismatch sets failed,
// which the caller checks once at the end.
type cursor struct {
	rest   string
	failed bool
}

func (c *cursor) need(ok bool) { c.failed = c.failed || !ok }

func (c *cursor) skip(text string) (found bool) {
	c.rest, found = strings.CutPrefix(c.rest, text)
	return found
}

// verbatim has the bytes that a JSON string can have without an escape, and that need no check of their encoding.
var verbatim = func() (is [256]bool) {
	for b := ' '; b <= '~'; b++ {
		is[b] = b != '"' && b != '\\'
	}
	return is
}()

func (c *cursor) text(before string) string {
	c.need(c.skip(before))
	s, n := c.rest, 0
	for n < len(s) && verbatim[s[n]] {
		n++
	}
	c.rest = s[n:]
	c.need(c.skip(`"`))
	return s[:n]
}

func (c *cursor) digits(before string) string {
	c.need(c.skip(before))
	s, n := c.rest, 0
	for n < len(s) && '0' <= s[n] && s[n] <= '9' {
		n++
	}
	c.rest = s[n:]
	c.need(n > 0)
	return s[:n]
}

// number reads an unsigned integer that fits into that many bits. As in JSON, it must have no leading zero.
func (c *cursor) number(before string, bits int) uint64 {
	const fitsAlways = 19 // every number with this many digits fits into 64 bits
	digits, n := c.digits(before), uint64(0)
	for i := range len(digits) {
		n = n*10 + uint64(digits[i]-'0')
	}
	fits := len(digits) <= fitsAlways && n>>bits == 0
	hasNoLeadingZero := len(digits) > 1 && digits[0] != '0'
	c.need(len(digits) == 1 || (fits && hasNoLeadingZero))
	return n
}

func (c *cursor) port(before string) uint16 { return uint16(c.number(before, 16)) }

func (c *cursor) addr(before string) netip.Addr {
	a, err := netip.ParseAddr(c.text(before))
	c.need(err == nil)
	return a
}

func (c *cursor) time(before string) time.Time {
	t, err := time.Parse(time.RFC3339, c.text(before))
	c.need(err == nil)
	return t.UTC()
}
