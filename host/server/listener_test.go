package server

import (
	"context"
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
)

// remote is a connection from an address that only says so.
type remote struct {
	net.Conn
	from   string
	closed bool
}

func (r *remote) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(r.from), Port: 5} }
func (r *remote) LocalAddr() net.Addr  { return &net.TCPAddr{IP: net.ParseIP("192.0.2.1"), Port: 9871} }
func (r *remote) Close() error         { r.closed = true; return nil }

// queue is a listener to which these have connected.
type queue struct {
	net.Listener
	conns []*remote
}

func (q *queue) Accept() (net.Conn, error) {
	if len(q.conns) == 0 {
		return nil, net.ErrClosed
	}
	c := q.conns[0]
	q.conns = q.conns[1:]
	return c, nil
}

func TestOneHostLeavesConnectionsToOthers(t *testing.T) {
	q := &queue{}
	l := limitConnections(q)
	takes := func(from string) net.Conn {
		t.Helper()
		q.conns = append(q.conns, &remote{from: from})
		c, err := l.Accept()
		if err != nil {
			return nil
		}
		return c
	}
	var first net.Conn
	for i := range MostOfOneAddress {
		if c := takes("198.51.100.7"); c == nil {
			t.Fatalf("connection %d is refused", i+1)
		} else if first == nil {
			first = c
		}
	}
	if takes("198.51.100.7") != nil {
		t.Errorf("one address has more than %d connections", MostOfOneAddress)
	}
	if takes("198.51.100.8") == nil || takes("127.0.0.1") == nil || takes("192.0.2.1") == nil {
		t.Error("somebody else is refused")
	}
	first.Close()
	first.Close()
	if takes("198.51.100.7") == nil {
		t.Error("a connection that has ended still counts")
	}
	if takes("198.51.100.7") != nil {
		t.Error("a connection that was closed twice counts twice")
	}
}

// timed is an answer with a deadline.
type timed struct {
	http.ResponseWriter
	until time.Time
}

func (t *timed) SetWriteDeadline(until time.Time) error { t.until = until; return nil }

func TestWhoDoesNotReadMetricsKeepsNoPlace(t *testing.T) {
	w := &timed{ResponseWriter: httptest.NewRecorder()}
	withWriteDeadline(http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	if w.until.IsZero() {
		t.Error("an answer may take for ever to be read")
	}
}

func TestWhoAsksAtATimeSharesOneAnswer(t *testing.T) {
	begun, finish := make(chan int, 10), make(chan struct{})
	made := 0
	h := sharedJSON(time.Hour, func(context.Context) any {
		made++
		begun <- made
		<-finish
		return map[string]int{"made": made}
	})
	var asking sync.WaitGroup
	answers := make(chan string, 10)
	ask := func() {
		w := httptest.NewRecorder()
		h(w, httptest.NewRequest(http.MethodGet, "/status", nil))
		answers <- w.Body.String()
	}
	asking.Go(ask)
	await.From(t, begun)
	for range 4 {
		asking.Go(ask)
	}
	close(finish)
	asking.Wait()
	ask() // soon after
	for range 6 {
		var got map[string]int
		if err := json.Unmarshal([]byte(await.From(t, answers)), &got); err != nil || got["made"] != 1 {
			t.Errorf("the answer is of %v (%v), want one for all", got, err)
		}
	}
}
