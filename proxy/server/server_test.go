package server

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.uber.org/goleak"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/proxy"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// lines are written by one and read by another.
type lines struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// bench is a proxy on loopback, whose route has the partner, and nothing else there.
type bench struct {
	*Server
	t            *testing.T
	addr         string // of the proxy
	forward      string // of the last of its forwards
	partner      net.Listener
	log, records lines
	stop         context.CancelFunc
	stopped      chan struct{}
}

func start(t *testing.T, change func(*Config), forwards ...proxy.Target) *bench {
	t.Helper()
	b := &bench{t: t, stopped: make(chan struct{})}
	var err error
	if b.partner, err = net.Listen("tcp", "127.0.0.1:0"); err != nil {
		t.Fatal(err)
	}
	port := uint16(b.partner.Addr().(*net.TCPAddr).Port)
	allowed := &proxy.Allowed{Route: "payments", Ranges: []cluster.Destination{{
		CIDR: netip.MustParsePrefix("127.0.0.0/8"), Ports: []cluster.Port{{Protocol: cluster.TCP, First: port, Last: port}},
	}}}
	cfg := Config{
		Allowed:       func() (*proxy.Allowed, error) { return allowed, nil },
		CheckPassword: func(user, password string) bool { return user == "shop" && password == "secret" },
		MaxTunnels:    100, Idle: time.Hour, Drain: time.Minute, Records: &b.records, Log: slog.New(slog.NewTextHandler(&b.log, nil)),
	}
	if change != nil {
		change(&cfg)
	}
	door, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b.addr, b.Server = door.Addr().String(), New(cfg)
	listeners := []Listener{{Listener: door}}
	for _, to := range forwards {
		door, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		b.forward = door.Addr().String()
		listeners = append(listeners, Listener{door, &to})
	}
	var ctx context.Context
	ctx, b.stop = context.WithCancel(context.Background())
	go func() {
		defer close(b.stopped)
		b.Run(ctx, listeners...)
	}()
	t.Cleanup(func() {
		b.stop()
		b.end()
		b.partner.Close()
		<-b.stopped
	})
	return b
}

// connect asks for a tunnel to the target, the partner for "", and gives the answer's status line.
func (b *bench) connect(target string) (*net.TCPConn, *bufio.Reader, string) {
	b.t.Helper()
	conn, err := net.Dial("tcp", b.addr)
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() { conn.Close() })
	if target == "" {
		target = b.partner.Addr().String()
	}
	request := &http.Request{Method: http.MethodConnect, URL: &url.URL{Host: target}, Host: target, Header: http.Header{"Proxy-Authorization": {"Basic c2hvcDpzZWNyZXQ="}}}
	if err := request.Write(conn); err != nil {
		b.t.Fatal(err)
	}
	in := bufio.NewReader(conn)
	status, err := in.ReadString('\n')
	if err != nil {
		b.t.Fatal(err)
	}
	if strings.HasPrefix(status, "HTTP/1.1 200") {
		_, _ = in.ReadString('\n')
	}
	return conn.(*net.TCPConn), in, strings.TrimSpace(status)
}

// tunnel is both of its ends.
func (b *bench) tunnel() (client *net.TCPConn, in *bufio.Reader, partner *net.TCPConn) {
	b.t.Helper()
	client, in, status := b.connect("")
	if status != "HTTP/1.1 200 Connected" {
		b.t.Fatal(status)
	}
	conn, err := b.partner.Accept()
	if err != nil {
		b.t.Fatal(err)
	}
	b.t.Cleanup(func() { conn.Close() })
	return client, in, conn.(*net.TCPConn)
}

func (b *bench) await(what string, is func() bool) {
	b.t.Helper()
	await.True(b.t, what, is)
}

// last is the last record of a tunnel.
func (b *bench) last() (r record) {
	b.t.Helper()
	b.await("a tunnel ends", func() bool { return strings.Contains(b.records.String(), `"end"`) })
	r.outcome = &outcome{}
	all := strings.Split(strings.TrimSpace(b.records.String()), "\n")
	if err := json.Unmarshal([]byte(all[len(all)-1]), &r); err != nil {
		b.t.Fatal(err)
	}
	return r
}

func (b *bench) scrape() string {
	registry, answer := prometheus.NewRegistry(), httptest.NewRecorder()
	registry.MustRegister(b)
	promhttp.HandlerFor(registry, promhttp.HandlerOpts{}).ServeHTTP(answer, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	return answer.Body.String()
}

func TestATunnelIsClosedHalfByHalf(t *testing.T) {
	b := start(t, nil)
	client, in, partner := b.tunnel()
	const asked = 3 << 20 // more than any buffer on the way
	go func() {
		_, _ = io.CopyN(client, zeros{}, asked)
		client.CloseWrite()
	}()
	if n, err := io.Copy(io.Discard, partner); n != asked || err != nil {
		t.Fatalf("the partner got %d bytes, %v", n, err)
	}
	if b.open.Load() != 1 {
		t.Error("a tunnel with one half closed is not counted")
	}
	go func() {
		_, _ = io.CopyN(partner, zeros{}, 2*asked)
		partner.Close()
	}()
	if n, err := io.Copy(io.Discard, in); n != 2*asked || err != nil {
		t.Fatalf("the client got %d bytes, %v", n, err)
	}
	r := b.last()
	if r.User != "shop" || r.Target != b.partner.Addr().String() || r.SourcePort != partner.RemoteAddr().(*net.TCPAddr).Port || r.Client != client.LocalAddr().String() ||
		r.BytesSent != asked || r.BytesReceived != 2*asked || r.Reason != finished {
		t.Errorf("on record is %+v, %+v", r, r.outcome)
	}
	b.await("the tunnel is counted no more", func() bool { return b.open.Load() == 0 })
}

type zeros struct{}

func (zeros) Read(p []byte) (int, error) { return len(p), nil }

func TestABrokenHalfBreaksTheOther(t *testing.T) {
	b := start(t, nil)
	client, _, partner := b.tunnel()
	_ = partner.SetLinger(0) // a reset
	partner.Close()
	if _, err := client.Read(make([]byte, 1)); err == nil {
		t.Error("the client reads on")
	}
	if r := b.last(); r.Reason != broken {
		t.Errorf("on record is %+v", r.outcome)
	}
}

func TestRefusalsAreSentences(t *testing.T) {
	b := start(t, func(c *Config) { c.MaxTunnels = 1 })
	b.tunnel()
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	closed.Close()
	refused := func(b *bench, target, want string, reason proxy.Reason) {
		t.Helper()
		_, _, status := b.connect(target)
		if !strings.HasPrefix(status, "HTTP/1.1 "+want) {
			t.Errorf("%s: %q, want %q", target, status, want)
		}
		_, sentence, _ := strings.Cut(want, " ")
		b.await("the log says it", func() bool { return strings.Contains(b.log.String(), sentence) })
		if line := fmt.Sprintf("sallyport_proxy_refused_total{reason=%q} 1\n", reason); !strings.Contains(b.scrape(), line) {
			t.Errorf("%s is not counted:\n%s", reason, b.scrape())
		}
	}
	refused(b, "", "503 1 tunnels are open: try again", proxy.Full)
	b = start(t, nil)
	refused(b, closed.Addr().String(), "403 EgressRoute payments does not have "+closed.Addr().String()+": add it", proxy.NotAllowed)
	refused(b, "no-such-host.invalid:443", "502 no-such-host.invalid has no address (", proxy.Unresolved)
	b.partner.Close()
	refused(b, "", "502 "+b.partner.Addr().String()+" refuses the connection: ", proxy.ConnectionRefused)
	b = start(t, func(c *Config) {
		c.Allowed = func() (*proxy.Allowed, error) { return nil, errors.New("there is no EgressRoute payments: create it") }
	})
	refused(b, "", "503 there is no EgressRoute payments: create it", proxy.NotReady)
}

func TestIdleTunnelsEnd(t *testing.T) {
	b := start(t, func(c *Config) { c.Idle = 300 * time.Millisecond })
	client, in, partner := b.tunnel()
	began := time.Now()
	for range 10 { // longer than it may be idle
		time.Sleep(50 * time.Millisecond)
		if _, err := partner.Write([]byte{1}); err != nil {
			t.Fatalf("after %s: %v", time.Since(began), err)
		}
		if _, err := in.ReadByte(); err != nil {
			t.Fatalf("after %s: %v", time.Since(began), err)
		}
	}
	if _, err := client.Read(make([]byte, 1)); err == nil {
		t.Error("the client reads on")
	}
	if r := b.last(); r.Reason != idle || r.BytesReceived != 10 {
		t.Errorf("on record is %+v", r.outcome)
	}
}

func TestAStoppingProxyLetsTunnelsEnd(t *testing.T) {
	b := start(t, nil)
	client, in, partner := b.tunnel()
	b.stop()
	b.await("nobody new is taken", func() bool {
		conn, err := net.Dial("tcp", b.addr)
		if err == nil {
			conn.Close()
		}
		return err != nil
	})
	if !b.Stopping() {
		t.Error("it does not say that it stops")
	}
	if _, err := partner.Write([]byte("on")); err != nil {
		t.Fatal(err)
	}
	if text := make([]byte, 2); func() error { _, err := io.ReadFull(in, text); return err }() != nil || string(text) != "on" {
		t.Errorf("the client reads %q", text)
	}
	select {
	case <-b.stopped:
		t.Error("it has ended before its tunnel")
	default:
	}
	client.Close()
	partner.Close()
	<-b.stopped

	b = start(t, func(c *Config) { c.Drain = 50 * time.Millisecond })
	client, _, _ = b.tunnel()
	b.stop()
	if _, err := client.Read(make([]byte, 1)); err == nil {
		t.Error("a tunnel goes on when its time is over")
	}
	<-b.stopped
	if r := b.last(); r.Reason != stopped {
		t.Errorf("on record is %+v", r.outcome)
	}
}

// To guess with a thousand connections is no faster than with maxPasswordChecks, and whoever knows the password
// waits a second at most.
func TestWrongPasswordsAreSlowedDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Config{CheckPassword: func(_, password string) bool { return password == "secret" }})
		from := netip.MustParseAddr("198.51.100.7")
		began := time.Now()
		var answered sync.WaitGroup
		for range 3 * maxPasswordChecks {
			answered.Go(func() {
				if s.authenticate(from, "shop", "guess") == nil {
					t.Error("a wrong password is admitted")
				}
			})
		}
		synctest.Wait()
		if s.authenticate(netip.MustParseAddr("198.51.100.8"), "shop", "secret") != nil || time.Since(began) > 0 {
			t.Errorf("somebody else waited %s", time.Since(began))
		}
		answered.Wait()
		if took := time.Since(began); took != 3*time.Second {
			t.Errorf("%d guesses took %s", 3*maxPasswordChecks, took)
		}
		s.end()
	})
}

func TestManyAtOnce(t *testing.T) {
	b := start(t, func(c *Config) { c.MaxTunnels = 300 })
	go func() {
		for {
			conn, err := b.partner.Accept()
			if err != nil {
				return
			}
			go func() { _, _ = io.Copy(conn, conn); conn.Close() }()
		}
	}()
	var clients sync.WaitGroup
	for range 300 {
		clients.Go(func() {
			client, in, status := b.connect("")
			if status != "HTTP/1.1 200 Connected" {
				t.Error(status)
				return
			}
			_, _ = client.Write([]byte("echo"))
			client.CloseWrite()
			if text, err := io.ReadAll(in); string(text) != "echo" || err != nil {
				t.Errorf("%q, %v", text, err)
			}
		})
	}
	clients.Wait()
	b.await("all have ended", func() bool { return b.open.Load() == 0 })
}

// A forward asks for no password.
func TestForwards(t *testing.T) {
	partner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer partner.Close()
	to, err := proxy.ParseTarget(partner.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	b := start(t, func(c *Config) {
		c.Allowed = func() (*proxy.Allowed, error) {
			return &proxy.Allowed{Route: "payments", Ranges: []cluster.Destination{{CIDR: netip.PrefixFrom(to.Addr, 32)}}}, nil
		}
	}, to)
	client, err := net.Dial("tcp", b.forward)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	_, _ = client.Write([]byte("\x05 is no SOCKS5 here"))
	conn, err := partner.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if text := make([]byte, 9); func() error { _, err := io.ReadFull(conn, text); return err }() != nil || string(text) != "\x05 is no S" {
		t.Errorf("the partner reads %q", text)
	}
}

func TestBothProtocolsByTLS(t *testing.T) {
	certificate := httptest.NewUnstartedServer(nil)
	certificate.StartTLS()
	defer certificate.Close()
	b := start(t, func(c *Config) { c.TLS = certificate.TLS })
	go func() {
		for {
			conn, err := b.partner.Accept()
			if err != nil {
				return
			}
			go func() { _, _ = io.Copy(conn, conn); conn.Close() }()
		}
	}()
	trusted := x509.NewCertPool()
	trusted.AddCert(certificate.Certificate())
	to := b.partner.Addr().(*net.TCPAddr).AddrPort()
	address := to.Addr().As4()
	for name, c := range map[string]struct{ asks, hears string }{
		"HTTP": {"CONNECT " + to.String() + " HTTP/1.1\r\nProxy-Authorization: Basic c2hvcDpzZWNyZXQ=\r\n\r\n", "HTTP/1.1 200 Connected\r\n\r\n"},
		"SOCKS5": {
			"\x05\x01\x02\x01\x04shop\x06secret\x05\x01\x00\x01" + string(address[:]) + string([]byte{byte(to.Port() >> 8), byte(to.Port())}),
			"\x05\x02\x01\x00\x05\x00\x00\x01\x00\x00\x00\x00\x00\x00",
		},
	} {
		conn, err := tls.Dial("tcp", b.addr, &tls.Config{RootCAs: trusted, ServerName: "example.com"})
		if err != nil {
			t.Fatal(err)
		}
		long := strings.Repeat("a", 1<<20)
		go func() {
			_, _ = io.WriteString(conn, c.asks+long)
			_ = conn.CloseWrite()
		}()
		if got, err := io.ReadAll(conn); err != nil || string(got) != c.hears+long {
			t.Errorf("%s: %d bytes, %v: %.80q", name, len(got), err, got)
		}
		conn.Close()
	}
	if _, err := tls.Dial("tcp", b.addr, &tls.Config{ServerName: "example.com"}); err == nil {
		t.Error("a client trusts whom it does not know")
	}
	b.await("the log says it", func() bool { return strings.Contains(b.log.String(), "make the client trust the proxy's certificate") })
}
