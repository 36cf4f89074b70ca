package server

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net"
	"net/http/httptest"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/proxy"
)

// peer is an application at one end of a tunnel.
type peer struct {
	net.Conn // TLS or tcp
	tcp      *net.TCPConn
}

// acknowledged waits until the other end has acknowledged all that the peer wrote.
func (p peer) acknowledged() {
	raw, _ := p.tcp.SyscallConn()
	(&tunnelConn{socket: &socket{raw: raw}}).flush()
}

func (p peer) reset() {
	_ = p.tcp.SetLinger(0)
	p.tcp.Close()
}

// eachTransport runs a test on a tunnel without and with TLS to the proxy. Both peers have small receive buffers, so
// that the proxy holds most of what they have not read.
func eachTransport(t *testing.T, change func(*Config), test func(t *testing.T, b *bench, client, partner peer)) {
	certificate := httptest.NewUnstartedServer(nil)
	certificate.StartTLS()
	defer certificate.Close()
	trusted := x509.NewCertPool()
	trusted.AddCert(certificate.Certificate())
	small := func(_, _ string, raw syscall.RawConn) error {
		return raw.Control(func(fd uintptr) { _ = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, 8<<10) })
	}
	for _, transport := range []string{"TCP", "TLS"} {
		t.Run(transport, func(t *testing.T) {
			b := start(t, func(c *Config) {
				c.TLS, c.CheckPassword = certificate.TLS, nil
				if change != nil {
					change(c)
				}
			})
			listener, _ := b.partner.(*net.TCPListener).SyscallConn()
			must(t, small("", "", listener))
			conn, err := (&net.Dialer{Control: small}).Dial("tcp", b.addr)
			must(t, err)
			defer conn.Close()
			client := peer{conn, conn.(*net.TCPConn)}
			if transport == "TLS" {
				client.Conn = tls.Client(conn, &tls.Config{RootCAs: trusted, ServerName: "example.com"})
			}
			_, err = io.WriteString(client, "CONNECT "+b.partner.Addr().String()+" HTTP/1.1\r\n\r\n")
			must(t, err)
			_, err = io.ReadFull(client, make([]byte, len("HTTP/1.1 200 Connected\r\n\r\n")))
			must(t, err)
			conn, err = b.partner.Accept()
			must(t, err)
			defer conn.Close()
			test(t, b, client, peer{conn, conn.(*net.TCPConn)})
		})
	}
}

// eachDirection runs a test with the client as the sender, and with the partner.
func eachDirection(t *testing.T, test func(t *testing.T, b *bench, sender, receiver peer)) {
	t.Run("download", func(t *testing.T) {
		eachTransport(t, nil, func(t *testing.T, b *bench, client, partner peer) { test(t, b, partner, client) })
	})
	t.Run("upload", func(t *testing.T) { eachTransport(t, nil, test) })
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// tail is more than a peer's receive buffer, and less than the proxy's buffers.
var tail = bytes.Repeat([]byte("0123456789abcdef"), 4<<10)

func TestAResetArrivesAfterTheBytesBeforeIt(t *testing.T) {
	eachDirection(t, func(t *testing.T, b *bench, sender, receiver peer) {
		_, err := sender.Write(tail)
		must(t, err)
		sender.acknowledged()
		sender.reset()
		if got, err := io.ReadAll(receiver); !bytes.Equal(got, tail) || !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("read %d of %d bytes, then %v; want all, then a reset", len(got), len(tail), err)
		}
		if r := b.last(); r.Reason != broken {
			t.Errorf("the record has %+v", r.outcome)
		}
	})
}

// HTTP/2 and SSH clients write while they read. The proxy's write to the closed side fails.
func TestASideThatStillWritesReceivesEverything(t *testing.T) {
	eachDirection(t, func(t *testing.T, b *bench, sender, receiver peer) {
		_, err := sender.Write(tail)
		must(t, err)
		sender.acknowledged()
		sender.Close()
		// More than all buffers hold: this returns only after the proxy has begun to discard.
		if _, err := io.CopyN(receiver, zeros{}, 32<<20); err != nil {
			t.Errorf("writing before reading: %v", err)
		}
		if got, err := io.ReadAll(receiver); !bytes.Equal(got, tail) || err != nil {
			t.Errorf("read %d of %d bytes, then %v; want all, then EOF", len(got), len(tail), err)
		}
		if _, err := io.Copy(receiver, zeros{}); !errors.Is(err, syscall.EPIPE) {
			t.Errorf("writing to a closed peer: %v, want EPIPE", err)
		}
		b.last()
	})
}

func TestAResetIsReadAfterAWriteTookTheError(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer listener.Close()
	conn, err := net.Dial("tcp", listener.Addr().String())
	must(t, err)
	h := newTunnelConn(conn.(*net.TCPConn))
	defer h.reset()
	other, err := listener.Accept()
	must(t, err)
	peer{tcp: other.(*net.TCPConn)}.reset()
	if _, err := io.Copy(h, zeros{}); !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("write: %v", err)
	}
	if _, err := h.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("read: %v, want a reset", err)
	}
	if err := copyStream(io.Discard, h, nil); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("copy: %v, want a reset", err)
	}
}

func TestTheProxyResetsTunnelsThatItEnds(t *testing.T) {
	bothReset := func(t *testing.T, peers ...peer) {
		t.Helper()
		for _, p := range peers {
			if _, err := io.ReadAll(p); !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("read: %v, want a reset", err)
			}
		}
	}
	t.Run("idle", func(t *testing.T) {
		eachTransport(t, func(c *Config) { c.Idle = 200 * time.Millisecond }, func(t *testing.T, _ *bench, client, partner peer) {
			bothReset(t, client, partner)
		})
	})
	t.Run("stop", func(t *testing.T) {
		eachTransport(t, func(c *Config) { c.Drain = 0 }, func(t *testing.T, b *bench, client, partner peer) {
			b.stop()
			bothReset(t, client, partner)
		})
	})
}

// The proxy cannot deliver the partner's last bytes to this client, and must not discard its writes for ever.
func TestAWriterThatNeverReadsLearnsOfAReset(t *testing.T) {
	eachTransport(t, func(c *Config) { c.Idle = 300 * time.Millisecond }, func(t *testing.T, _ *bench, client, partner peer) {
		_, _ = partner.Write(tail) // fails only if the machine stalled and the tunnel was idle
		partner.acknowledged()
		partner.reset()
		var err error
		for err == nil {
			_, err = client.Write([]byte("."))
			time.Sleep(time.Millisecond)
		}
		if !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("write: %v, want a reset", err)
		}
	})
}

func TestAForwardResetsItsClientIfTheTargetRefuses(t *testing.T) {
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	to, err := proxy.ParseTarget(closed.Addr().String())
	must(t, err)
	b := start(t, func(c *Config) {
		c.Allowed = func() (*proxy.Allowed, error) {
			return &proxy.Allowed{Route: "payments", Ranges: []cluster.Destination{{CIDR: netip.PrefixFrom(to.Addr, 32)}}}, nil
		}
	}, to)
	closed.Close()
	client, err := net.Dial("tcp", b.forward)
	if err == nil {
		defer client.Close()
		_, err = io.ReadAll(client)
	}
	if !errors.Is(err, syscall.ECONNRESET) || !strings.Contains(b.log.String(), "reason=declined") {
		t.Errorf("%v, want a reset; the log has %q", err, b.log.String())
	}
}

// A client gives up on a partner that hangs. Its kernel answers the proxy's keepalive with a reset.
func TestATunnelEndsWhenASideDiesAfterItsFIN(t *testing.T) {
	b := start(t, nil)
	client, _, partner := b.tunnel()
	must(t, client.CloseWrite())
	if _, err := io.ReadAll(partner); err != nil {
		t.Fatal(err)
	}
	peer{tcp: client}.reset()
	if r := b.last(); r.Reason != broken {
		t.Errorf("the tunnel ended by %s", r.Reason)
	}
}
