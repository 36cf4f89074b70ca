package probe

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	"go.uber.org/goleak"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cmd/sallyport/reflector"
	"github.com/sallyport/sallyport/host/trace"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var local = netip.MustParseAddr("127.0.0.1")

func ask(c Config) trace.Probe {
	c.Timeout = time.Minute
	return Run(context.Background(), c)
}

// The reflector says to each of its two protocols who asked.
func TestAReflectorSaysWhoAsked(t *testing.T) {
	s, err := reflector.Listen("127.0.0.1:0", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- s.Run(ctx) }()
	for _, protocol := range []cluster.Protocol{cluster.TCP, cluster.UDP} {
		to := cluster.Packet{Dst: local, Protocol: protocol, Port: s.Addr().Port()}
		if p := ask(Config{To: to}); !p.Connected || p.SeenSource != local || p.Error != "" {
			t.Errorf("%s: %+v", to, p)
		}
	}
	if _, err := reflector.Listen(s.Addr().String(), slog.New(slog.DiscardHandler)); err == nil {
		t.Error("two listen on one port")
	}
	cancel()
	if err := await.From(t, done); err != nil {
		t.Error(err)
	}
}

// What is shorter than the answer gets none: the next answer is to the next question.
func TestAReflectorSendsNoMoreThanItGot(t *testing.T) {
	s, err := reflector.Listen("127.0.0.1:0", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- s.Run(ctx) }()
	short, err := net.Dial("udp", s.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer short.Close()
	if _, err := short.Write([]byte("x")); err != nil {
		t.Fatal(err)
	}
	if p := ask(Config{To: cluster.Packet{Dst: local, Protocol: cluster.UDP, Port: s.Addr().Port()}}); !p.Connected {
		t.Fatalf("%+v", p)
	}
	// It answers in turn, so an answer to the first would have been here by now.
	_ = short.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
	if n, err := short.Read(make([]byte, 100)); err == nil {
		t.Errorf("%d bytes for one", n)
	}
	cancel()
	if err := await.From(t, done); err != nil {
		t.Error(err)
	}
}

func TestAServerThatEchoesAddresses(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintf(w, `{"origin": "%s"}`, r.RemoteAddr)
	}))
	defer server.Close()
	defer http.DefaultClient.CloseIdleConnections()
	if p := ask(Config{EchoURL: server.URL}); !p.Connected || p.SeenSource != local || p.Address.String() != server.Listener.Addr().String() {
		t.Errorf("%+v", p)
	}
}

func TestWhoDoesNotAnswerIsNotConnected(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	port := netip.MustParseAddrPort(ln.Addr().String()).Port()
	ln.Close()
	for _, protocol := range []cluster.Protocol{cluster.TCP, cluster.UDP} {
		if p := ask(Config{To: cluster.Packet{Dst: local, Protocol: protocol, Port: port}}); p.Connected || p.Error == "" {
			t.Errorf("%s: %+v", protocol, p)
		}
		if p := ask(Config{Host: "localhost", To: cluster.Packet{Protocol: protocol, Port: port}}); !p.Address.Addr().IsLoopback() {
			t.Errorf("%s does not report the address that it tried: %+v", protocol, p)
		}
	}
}

func TestAddressesOfBothFamiliesAreFound(t *testing.T) {
	for text, want := range map[string]string{
		"192.0.2.10\n":                  "[192.0.2.10]",
		"you are ::ffff:192.0.2.10.":    "[192.0.2.10]",
		"ip:192.0.2.10:443":             "[192.0.2.10]",
		`{"origin": "2001:db8:2::10"}`:  "[2001:db8:2::10]",
		"14:03:07 [2001:db8:2::10]:443": "[2001:db8:2::10]",
		"<p>no address</p>":             "[]",
		"a::after v1.2.3.4 1.2.3.4.5":   "[]",
		"10.0.0.1, 10.0.0.2, 10.0.0.1":  "[10.0.0.1 10.0.0.2]",
	} {
		if got := fmt.Sprint(addressesIn(text)); got != want {
			t.Errorf("%q has %s, want %s", text, got, want)
		}
	}
}

func TestAnEchoPageHasOtherAddressesToo(t *testing.T) {
	defer http.DefaultClient.CloseIdleConnections()
	for _, c := range []struct {
		status     int
		page, want string
	}{
		{200, "<style>a::after {}</style> IP: ::1 IP: fe80::1 <b>192.0.2.10</b>", "192.0.2.10 [] "},
		{200, "<script src='/app.js?v=2.4.1.7'></script>192.0.2.10", "invalid IP [2.4.1.7 192.0.2.10] "},
		{503, "no answer from upstream 10.0.3.7", "invalid IP [] the server answered with HTTP status 503"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(c.status)
			fmt.Fprint(w, c.page)
		}))
		p := ask(Config{EchoURL: server.URL})
		server.Close()
		if got := fmt.Sprintf("%v %v %s", p.SeenSource, p.PossibleSources, p.Error); got != c.want {
			t.Errorf("%q gives %q, want %q", c.page, got, c.want)
		}
	}
}

func TestAServerThatTurnsTheConnectionAway(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	go func() {
		if conn, err := ln.Accept(); err == nil {
			conn.Close()
		}
	}()
	to := cluster.Packet{Dst: local, Protocol: cluster.TCP, Port: addrPort(ln.Addr()).Port()}
	if p := ask(Config{To: to}); !p.Connected || p.Error != "the server closed the connection at once" {
		t.Errorf("%+v", p)
	}
}
