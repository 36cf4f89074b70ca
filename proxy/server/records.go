package server

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/internal/reconcile"
)

// record is one JSON line about a tunnel: a client's connection through the proxy to a partner. Its fields are named as in the
// gateways' audit log, so that the two can be joined by source, sourcePort and destination. Client and Target say who asked for
// what. Source and Destination are the two ends of the proxy's own connection to the partner.
type record struct {
	Time            time.Time `json:"time"`
	Event           string    `json:"event"` // start or end
	Route           string    `json:"route"`
	User            string    `json:"user"`
	Client          string    `json:"client"`
	Target          string    `json:"target"`
	Source          string    `json:"source"`
	SourcePort      int       `json:"sourcePort"`
	Destination     string    `json:"destination"`
	DestinationPort int       `json:"destinationPort"`
	*outcome
}

// outcome holds the fields that only an end record has.
type outcome struct {
	Seconds       float64   `json:"seconds"`
	BytesSent     int64     `json:"bytesSent"`
	BytesReceived int64     `json:"bytesReceived"`
	Reason        endReason `json:"reason"`
}

// records writes one record at a time, so that lines do not interleave.
type records struct {
	mu sync.Mutex
	to io.Writer
	// writing is when the current write began; nil between writes.
	writing atomic.Pointer[time.Time]
}

func (r *records) begun(t *tunnel) { r.write(t, "start", t.began, nil) }

func (r *records) ended(t *tunnel) {
	now := time.Now()
	r.write(t, "end", now, &outcome{now.Sub(t.began).Round(time.Millisecond).Seconds(), t.sent.Load(), t.received.Load(), *t.why.Load()})
}

func (r *records) write(t *tunnel, event string, at time.Time, outcome *outcome) {
	source, destination := t.partner.socket.LocalAddr().(*net.TCPAddr), t.partner.socket.RemoteAddr().(*net.TCPAddr)
	line, _ := json.Marshal(record{
		Time: at.UTC().Truncate(time.Millisecond), Event: event, Route: t.route, User: t.user, Client: t.from.String(), Target: t.target.String(),
		Source: source.IP.String(), SourcePort: source.Port, Destination: destination.IP.String(), DestinationPort: destination.Port, outcome: outcome,
	}) // cannot fail for these types
	r.writeLine(line)
}

func (r *records) writeLine(line []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	began := time.Now()
	r.writing.Store(&began)
	defer r.writing.Store(nil)
	_, _ = r.to.Write(append(line, '\n'))
}

// Stuck returns an error while a record cannot be written, because nothing reads the output. No tunnel opens meanwhile.
func (s *Server) Stuck() error {
	if began := s.records.writing.Load(); began != nil && time.Since(*began) >= reconcile.StuckAfter {
		return fmt.Errorf("writing a tunnel's record has been blocked since %s: check the reader of standard output", began.UTC().Format(time.RFC3339))
	}
	return nil
}
