package holderapi

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
)

// echoNodes holds the VIPs of each hello, and counts the connections that it is to forget.
type echoNodes struct {
	forgotten atomic.Int64
	ticket    atomic.Value // the last one that it was to send
}

func (n *echoNodes) SendTicket(_, _ netip.Addr, ticket []byte) error {
	n.ticket.Store(ticket)
	return nil
}

func (*echoNodes) Greeted(_ netip.Addr, h Hello) (Welcome, error) { return Welcome{Held: h.VIPs}, nil }
func (*echoNodes) Connections(netip.Addr) ([]Connection, error)   { return nil, nil }

func (*echoNodes) Lacking(_ netip.Addr, open []Connection) ([]Connection, error) { return open, nil }

func (*echoNodes) Ended(_, vip netip.Addr) ([]Connection, error) {
	return []Connection{{Partner: netip.AddrPortFrom(vip, 443)}}, nil
}

func (n *echoNodes) Forget(_ netip.Addr, lost []Connection) error {
	n.forgotten.Add(int64(len(lost)))
	return nil
}

func serveCalls(t *testing.T, nodes Nodes) *Client {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	at := netip.MustParseAddrPort(free.Addr().String())
	free.Close()
	var serving sync.WaitGroup
	serving.Go(func() {
		_ = (&Server{Nodes: nodes, Log: slog.New(slog.DiscardHandler)}).Run(t.Context(), at.Addr(), at)
	})
	t.Cleanup(serving.Wait)
	c := NewClient(Agent, at.Addr(), at)
	t.Cleanup(c.Close)
	await.Until(t, func() error {
		_, err := c.Greet(context.Background(), Hello{})
		return err
	})
	c.Close() // that connection may be older than the listener's options
	return c
}

func TestAHelloMayHaveUnknownFieldsButIsLimited(t *testing.T) {
	c := serveCalls(t, new(echoNodes))
	for want, hello := range map[string]map[string]any{
		"[2001:db8::10] <nil>":  {"vips": []string{"2001:db8::10"}, "later": map[string]int{"fact": 1}},
		"read the request":      {"vips": []string{"no address"}},
		"more than 32768 bytes": {"later": strings.Repeat("x", maxBodyBytes)},
	} {
		var welcome Welcome
		err := c.call(t.Context(), http.MethodPut, helloPath, hello, &welcome)
		if got := fmt.Sprint(welcome.Held, err); !strings.Contains(got, want) {
			t.Errorf("the answer is %s, want %s", got, want)
		}
	}
}

func TestOnlyTheNodeItselfMayListAndDeleteConnections(t *testing.T) {
	var nodes echoNodes
	c := serveCalls(t, &nodes)
	longest := netip.MustParseAddrPort("[fdff:ffff:ffff:ffff:ffff:ffff:ffff:ffff]:65535")
	lost := slices.Repeat([]Connection{{longest, longest, 255}}, 1001)
	if lacking, err := c.Lacking(t.Context(), lost); err != nil || len(lacking) != 1001 {
		t.Errorf("%d connections are lacking: %v", len(lacking), err)
	}
	if ended, err := c.Ended(t.Context()); err != nil || len(ended) != 1 {
		t.Errorf("%d connections have ended: %v", len(ended), err)
	}
	if err := c.Forget(t.Context(), lost); err != nil || nodes.forgotten.Load() != 1001 {
		t.Errorf("%d connections are forgotten: %v", nodes.forgotten.Load(), err)
	}
	c.Close()
	c.http.Transport = &http.Transport{} // with a lower TTL, as after a hop
	_, listing := c.Connections(t.Context())
	_, asking := c.Lacking(t.Context(), lost)
	_, fetching := c.Ended(t.Context())
	for _, err := range []error{listing, asking, fetching, c.Forget(t.Context(), lost)} {
		if !strings.Contains(fmt.Sprint(err), "TTL of 255") {
			t.Errorf("a forwarded request gives %v", err)
		}
	}
}

func TestANodeBehindARouterNeedsItsOwnTicket(t *testing.T) {
	var nodes echoNodes
	c := serveCalls(t, &nodes)
	c.http.Transport = &http.Transport{} // with a lower TTL, as after a hop
	var ticket []byte
	c.Ticket = func() []byte { return ticket }
	for _, ticket = range [][]byte{nil, ticketOf(netip.MustParseAddr("127.0.0.2"))} {
		if err := c.Forget(t.Context(), make([]Connection, 1)); err == nil || nodes.ticket.Load() == nil {
			t.Fatalf("the ticket %x gives the error %v, and the node is sent %x", ticket, err, nodes.ticket.Load())
		}
	}
	ticket = nodes.ticket.Load().([]byte)
	if err := c.Forget(t.Context(), make([]Connection, 1)); err != nil || nodes.forgotten.Load() != 1 {
		t.Errorf("with the node's ticket, %d connections are forgotten: %v", nodes.forgotten.Load(), err)
	}
}
