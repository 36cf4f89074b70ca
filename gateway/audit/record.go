package audit

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"time"
)

// Event is the type of a Record.
type Event string

// Events.
const (
	StartEvent  Event = "start"  // of a connection
	EndEvent    Event = "end"    // of a connection
	HolderEvent Event = "holder" // this gateway has learned who holds a VIP
	LostEvent   Event = "lost"   // records are missing
)

// Reason says why a connection ended.
type Reason string

// Reasons.
const (
	Finished   Reason = "fin"        // both sides ended it
	Reset      Reason = "reset"      // one side broke it off
	Timeout    Reason = "timeout"    // no packet for as long as the kernel waits
	PodGone    Reason = "pod_gone"   // its pod was deleted
	RouteGone  Reason = "route_gone" // its route was deleted
	Moved      Reason = "moved"      // it is not replicated, and another gateway has taken the VIP
	Removed    Reason = "removed"    // by hand, or by a kernel whose table was full
	Stopped    Reason = "stopped"    // this gateway stopped and no other took the VIP: the connection may go on
	Unobserved Reason = "unobserved" // it ended before the record's time; events were lost
)

// HolderFailed is the Cause of the LostEvent that a new holder writes if the VIP's previous holder has failed.
const HolderFailed = "the holder failed without a handover"

// Record is one line of the audit log.
type Record struct {
	Time    time.Time // when the event happened
	Event   Event
	Gateway string // the gateway that wrote the record
	// Run is when the gateway's run began to write, and Line is the record's number in that run, from 1. Only the first line of
	// each run, file and day has them. They show a reader whether lines before it are missing.
	Run  time.Time
	Line uint64

	Route           string
	Pod             Pod // zero if the pod is not known
	Source          netip.Addr
	SourcePort      uint16
	VIP             netip.Addr
	Port            uint16 // the VIP's port; for ICMP, the id of the echo
	Destination     netip.Addr
	DestinationPort uint16
	Protocol        string
	// Callback says that the partner opened the connection. Source is still the pod and Destination the partner, so that software
	// written for outbound records understands these too.
	Callback bool
	Start    time.Time // when the connection began; zero if that was before this gateway knew of it
	Answered bool      // the side that did not open the connection has answered
	// TakenOver says that the counters cover only the time since this gateway took the VIP.
	TakenOver      bool
	Counted        bool // Sent and Received are known
	Sent, Received Traffic
	Reason         Reason

	Holder string       // of a HolderEvent; "": the writer has stopped as the holder, and knows no next one
	Block  netip.Prefix // of a HolderEvent: the VIP's CIDR of further egress IPs, if it has one
	// In a HolderEvent that the holder itself wrote, Unaudited lists the VIP's routes without audit. TooManyUnaudited says that
	// the list is left out, because the line has no room for it.
	Unaudited        []RouteIP
	TooManyUnaudited bool
	// In a LostEvent, Lost is how many lines are missing and Cause says why. Lost is nil if the number is unknown, as after a crash
	// or a failover. The number may then also be zero.
	Lost  *uint64
	Cause string
}

// ProtocolName returns the name that records use for a protocol.
func ProtocolName(number uint8) string {
	if name := protocols[number]; name != "" {
		return name
	}
	return strconv.Itoa(int(number))
}

// Append appends the record to b as one line of JSON. It avoids encoding/json, which would be most of the gateway's cost for a
// connection, and there can be ten thousand a second.
func (r *Record) Append(b []byte) []byte {
	if b = r.appendWithoutLine(b); r.Line != 0 {
		b = Numbered(b, r.Run, r.Line)
	}
	return b
}

// Numbered adds the fields Run and Line to the record at the end of b.
func Numbered(b []byte, run time.Time, line uint64) []byte {
	b = AppendTime(append(b[:len(b)-len("}\n")], `,"run":"`...), run)
	return append(appendNumber(append(b, '"'), "line", line), "}\n"...)
}

func (r *Record) appendWithoutLine(b []byte) []byte {
	b = append(b, `{"time":"`...)
	b = AppendTime(b, r.Time)
	b = append(b, `","event":"`...)
	b = append(b, r.Event...)
	b = append(b, '"')
	b = appendText(b, "gateway", r.Gateway)
	switch r.Event {
	case HolderEvent:
		b = appendAddr(b, "vip", r.VIP)
		b = appendText(b, "holder", r.Holder)
		if r.Block.IsValid() {
			b = appendText(b, "block", r.Block.String())
		}
		if len(r.Unaudited) > 0 {
			list, _ := json.Marshal(r.Unaudited) // RouteIP.MarshalText cannot fail
			b = append(append(b, `,"unaudited":`...), list...)
		}
		if r.TooManyUnaudited {
			b = append(b, `,"tooManyUnaudited":true`...)
		}
		return append(b, "}\n"...)
	case LostEvent:
		b = append(b, `,"lost":`...)
		if r.Lost == nil {
			b = append(b, "null"...)
		} else {
			b = strconv.AppendUint(b, *r.Lost, 10)
		}
		b = appendText(b, "cause", r.Cause)
		return append(b, "}\n"...)
	}
	b = appendText(b, "route", r.Route)
	b = appendText(b, "namespace", r.Pod.Namespace)
	b = appendText(b, "pod", r.Pod.Name)
	b = appendText(b, "uid", r.Pod.UID)
	b = appendText(b, "node", r.Pod.Node)
	b = appendAddr(b, "source", r.Source)
	b = appendNumber(b, "sourcePort", uint64(r.SourcePort))
	b = appendAddr(b, "vip", r.VIP)
	b = appendNumber(b, "port", uint64(r.Port))
	b = appendAddr(b, "destination", r.Destination)
	if r.DestinationPort != 0 {
		b = appendNumber(b, "destinationPort", uint64(r.DestinationPort))
	}
	b = appendText(b, "protocol", r.Protocol)
	if r.Callback {
		b = append(b, `,"callback":true`...)
	}
	if r.Start.IsZero() {
		b = append(b, `,"start":null`...)
	} else {
		b = append(b, `,"start":"`...)
		b = append(AppendTime(b, r.Start), '"')
	}
	if r.Event == StartEvent {
		return append(b, "}\n"...)
	}
	if r.Start.IsZero() {
		b = append(b, `,"seconds":null`...)
	} else {
		took := max(0, r.Time.Sub(r.Start).Milliseconds())
		b = appendNumber(b, "seconds", uint64(took/1000))
		b = appendThousandths(b, took%1000)
	}
	if r.Counted {
		b = appendNumber(b, "bytesSent", r.Sent.Bytes)
		b = appendNumber(b, "bytesReceived", r.Received.Bytes)
		b = appendNumber(b, "packetsSent", r.Sent.Packets)
		b = appendNumber(b, "packetsReceived", r.Received.Packets)
	} else {
		b = append(b, uncounted...)
	}
	if r.TakenOver {
		b = append(b, `,"takenOver":true`...)
	}
	b = append(b, `,"answered":`...)
	b = strconv.AppendBool(b, r.Answered)
	b = append(append(append(b, `,"reason":"`...), r.Reason...), "\"}\n"...)
	return b
}

const uncounted = `,"bytesSent":null,"bytesReceived":null,"packetsSent":null,"packetsReceived":null`

// MarshalJSON implements json.Marshaler.
func (r Record) MarshalJSON() ([]byte, error) { return r.Append(nil), nil }

// UnmarshalJSON implements json.Unmarshaler.
func (r *Record) UnmarshalJSON(text []byte) (err error) {
	*r, err = Parse(text)
	return err
}

// AppendTime appends t in UTC, to the millisecond.
func AppendTime(b []byte, t time.Time) []byte {
	// The time package formats RFC3339 faster than any custom layout.
	b = t.UTC().AppendFormat(b, time.RFC3339)
	b = appendThousandths(b[:len(b)-len("Z")], int64(t.Nanosecond()/1e6))
	return append(b, 'Z')
}

func appendThousandths(b []byte, n int64) []byte {
	return append(b, '.', byte('0'+n/100), byte('0'+n/10%10), byte('0'+n%10))
}

func appendText(b []byte, name, text string) []byte {
	b = append(append(append(b, `,"`...), name...), `":`...)
	for i := range len(text) {
		c := text[i]
		isPrintable := c >= ' ' && c <= '~'
		if !isPrintable || c == '"' || c == '\\' {
			quoted, _ := json.Marshal(text) // cannot fail for a string
			return append(b, quoted...)
		}
	}
	return append(append(append(b, '"'), text...), '"')
}

func appendAddr(b []byte, name string, a netip.Addr) []byte {
	b = append(append(append(b, `,"`...), name...), `":"`...)
	return append(a.AppendTo(b), '"')
}

func appendNumber(b []byte, name string, n uint64) []byte {
	b = append(append(append(b, `,"`...), name...), `":`...)
	return strconv.AppendUint(b, n, 10)
}

// line is the JSON form of a Record, for Parse.
type line struct {
	Time            time.Time  `json:"time"`
	Event           Event      `json:"event"`
	Gateway         string     `json:"gateway"`
	Route           string     `json:"route"`
	Namespace       string     `json:"namespace"`
	Pod             string     `json:"pod"`
	UID             string     `json:"uid"`
	Node            string     `json:"node"`
	Source          netip.Addr `json:"source"`
	SourcePort      uint16     `json:"sourcePort"`
	VIP             netip.Addr `json:"vip"`
	Port            uint16     `json:"port"`
	Destination     netip.Addr `json:"destination"`
	DestinationPort uint16     `json:"destinationPort"`
	Protocol        string     `json:"protocol"`
	Callback        bool       `json:"callback"`
	Start           *time.Time `json:"start"`
	BytesSent       *uint64    `json:"bytesSent"`
	BytesReceived   *uint64    `json:"bytesReceived"`
	PacketsSent     *uint64    `json:"packetsSent"`
	PacketsReceived *uint64    `json:"packetsReceived"`
	TakenOver       bool       `json:"takenOver"`
	Answered        bool       `json:"answered"`
	Reason          Reason     `json:"reason"`
	Holder          string     `json:"holder"`
	Lost            *uint64    `json:"lost"`
	Cause           string     `json:"cause"`
	Line            uint64     `json:"line"`
	Run             time.Time  `json:"run"`

	Block            netip.Prefix `json:"block"`
	Unaudited        []RouteIP    `json:"unaudited"`
	TooManyUnaudited bool         `json:"tooManyUnaudited"`
}

// Parse decodes a line into r, with the same result as the function Parse. It is faster for the connection records that Append
// wrote.
func (r *Record) Parse(line string) (err error) {
	if *r = (Record{}); !parseConnection(line, r) {
		*r, err = Parse([]byte(line))
	}
	return err
}

// Parse decodes a line. It ignores unknown fields, which a later version may have written.
func Parse(text []byte) (Record, error) {
	var l line
	if err := json.Unmarshal(text, &l); err != nil {
		return Record{}, fmt.Errorf("read an audit record: %w", err)
	}
	switch l.Event {
	case StartEvent, EndEvent, HolderEvent, LostEvent:
	default:
		return Record{}, fmt.Errorf("read an audit record: event %q is not start, end, holder or lost", l.Event)
	}
	if l.Time.IsZero() {
		return Record{}, errors.New("read an audit record: it has no time")
	}
	r := Record{
		Time: l.Time.UTC(), Event: l.Event, Gateway: l.Gateway, Route: l.Route, Block: l.Block, Run: l.Run.UTC(), Line: l.Line,
		Pod:    Pod{Namespace: l.Namespace, Name: l.Pod, UID: l.UID, Node: l.Node},
		Source: l.Source, SourcePort: l.SourcePort, VIP: l.VIP, Port: l.Port,
		Destination: l.Destination, DestinationPort: l.DestinationPort,
		Protocol: l.Protocol, Callback: l.Callback, Answered: l.Answered, TakenOver: l.TakenOver,
		Reason: l.Reason, Holder: l.Holder, Lost: l.Lost, Cause: l.Cause,
		Unaudited: l.Unaudited, TooManyUnaudited: l.TooManyUnaudited,
	}
	if l.Start != nil {
		r.Start = l.Start.UTC()
	}
	hasBytes := l.BytesSent != nil && l.BytesReceived != nil
	hasPackets := l.PacketsSent != nil && l.PacketsReceived != nil
	if hasBytes && hasPackets {
		r.Counted = true
		r.Sent = Traffic{Packets: *l.PacketsSent, Bytes: *l.BytesSent}
		r.Received = Traffic{Packets: *l.PacketsReceived, Bytes: *l.BytesReceived}
	}
	return r, nil
}
