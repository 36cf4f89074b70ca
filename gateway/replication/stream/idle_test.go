package stream_test

import (
	"bytes"
	"errors"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/e2e/await"
)

// text is a log that may be read while it is written.
type text struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (t *text) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.b.Write(p)
}

func (t *text) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.b.String()
}

func threads(t *testing.T) int {
	t.Helper()
	all, err := os.ReadDir("/proc/self/task")
	if err != nil {
		t.Fatal(err)
	}
	return len(all)
}

// Connections that say nothing cost the holder some threads in all, and standbys at other addresses nothing.
func TestIdleConnectionsTakeNoThreads(t *testing.T) {
	said := &text{}
	h := holdAnd(t, credentials(t, "a"), 1, slog.New(slog.NewTextHandler(said, nil)))
	h.change(flows.Put, 1)
	before := threads(t)
	idle := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	for range 300 {
		c, err := idle.Dial("tcp", h.at.String())
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	const refused = "rejecting replication connections"
	await.Until(t, func() error {
		if more := threads(t) - before; more > 100 {
			t.Fatalf("%d more threads for 300 connections that say nothing", more)
		}
		if !strings.Contains(said.String(), refused) {
			return errors.New("300 of one address are all heard")
		}
		return nil
	})
	w := follow(t, h, "a", 1, h.credentials)
	await.Until(t, w.equals(h))
	if n := strings.Count(said.String(), refused); n != 1 || !strings.Contains(said.String(), "from=127.0.0.2") {
		t.Errorf("the refusals are logged %d times: %s", n, said)
	}
}
