package server

import (
	"bufio"
	"errors"
	"io"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"syscall"
	"testing"
)

// send opens a connection to the proxy and writes the text.
func (b *bench) send(text string) *net.TCPConn {
	b.t.Helper()
	conn, err := net.Dial("tcp", b.addr)
	must(b.t, err)
	b.t.Cleanup(func() { conn.Close() })
	write(b.t, conn, text)
	return conn.(*net.TCPConn)
}

// post asks for the partner's URL, and returns once the partner has the head of the request.
func (b *bench) post(fields string) (client, partner *net.TCPConn) {
	b.t.Helper()
	client = b.send(postTo(b.partner.Addr().String()) + fields + "\r\n")
	conn, err := b.partner.Accept()
	must(b.t, err)
	b.t.Cleanup(func() { conn.Close() })
	if head := readHead(b.t, conn); !strings.HasPrefix(head, "POST /a HTTP/1.1\r\n") || strings.Contains(head, "Proxy-") {
		b.t.Fatalf("the partner receives %q", head)
	}
	return client, conn.(*net.TCPConn)
}

func postTo(host string) string {
	return "POST http://" + host + "/a HTTP/1.1\r\nProxy-Authorization: Basic c2hvcDpzZWNyZXQ=\r\n"
}

func write(t *testing.T, w io.Writer, text string) {
	t.Helper()
	_, err := io.WriteString(w, text)
	must(t, err)
}

func expect(t *testing.T, r io.Reader, want string) {
	t.Helper()
	got := make([]byte, len(want))
	if _, err := io.ReadFull(r, got); err != nil || string(got) != want {
		t.Fatalf("read %q, %v; want %q", got, err, want)
	}
}

func readHead(t *testing.T, r io.Reader) (head string) {
	t.Helper()
	for b := make([]byte, 1); !strings.HasSuffix(head, "\r\n\r\n"); head += string(b) {
		_, err := io.ReadFull(r, b)
		must(t, err)
	}
	return head
}

// Each step waits for the one before, so the test hangs if the proxy holds anything back.
func TestPlainHTTPStreamsBothWays(t *testing.T) {
	b := start(t, nil)
	client, partner := b.post("Expect: 100-continue\r\nTransfer-Encoding: chunked\r\n")
	write(t, partner, "HTTP/1.1 100 Continue\r\n\r\n")
	expect(t, client, "HTTP/1.1 100 Continue\r\nVia: 1.1 sallyport\r\n\r\n")
	write(t, client, "4\r\nup")
	expect(t, partner, "4\r\nup")
	write(t, partner, "HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ndo")
	readHead(t, client)
	expect(t, client, "do")
	write(t, client, "ld\r\n0\r\n\r\n"+postTo("b.example")+"\r\n")
	write(t, partner, "wn")
	if rest, err := io.ReadAll(client); string(rest) != "wn" || err != nil {
		t.Errorf("the client reads %q, %v", rest, err)
	}
	client.Close()
	if rest, err := io.ReadAll(partner); string(rest) != "ld\r\n0\r\n\r\n" || err != nil {
		t.Errorf("the partner reads %q, %v; want no second request", rest, err)
	}
	if r := b.last(); r.User != "shop" || r.Target != b.partner.Addr().String() || r.Reason != finished || r.BytesSent == 0 || r.BytesReceived == 0 {
		t.Errorf("the record has %+v, %+v", r, r.outcome)
	}
	if metrics := b.scrape(); !strings.Contains(metrics, "sallyport_proxy_tunnels_total 1\n") {
		t.Errorf("the request is not counted:\n%s", metrics)
	}
}

func TestPlainHTTPUpgrades(t *testing.T) {
	b := start(t, nil)
	client, partner := b.post("Connection: upgrade\r\nUpgrade: websocket\r\n")
	write(t, partner, "HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")
	readHead(t, client)
	write(t, client, "ping")
	must(t, client.CloseWrite())
	if got, err := io.ReadAll(partner); string(got) != "ping" || err != nil {
		t.Fatalf("the partner reads %q, %v", got, err)
	}
	write(t, partner, "pong")
	expect(t, client, "pong")
}

func TestPlainHTTPPassesAResetOn(t *testing.T) {
	b := start(t, nil)
	client, partner := b.post("")
	write(t, partner, "HTTP/1.0 200 OK\r\n\r\nhalf")
	peer{tcp: partner}.acknowledged()
	peer{tcp: partner}.reset()
	readHead(t, client)
	if got, err := io.ReadAll(client); string(got) != "half" || !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the client reads %q, %v; want a reset", got, err)
	}
}

func TestPlainHTTPDeliversAResponseThatEndsAnUpload(t *testing.T) {
	b := start(t, nil)
	client, partner := b.post("Content-Length: 1000000000000\r\n")
	write(t, partner, "HTTP/1.1 413 Content Too Large\r\nContent-Length: 0\r\n\r\n")
	partner.Close()
	if _, err := io.Copy(client, zeros{}); err == nil {
		t.Error("the upload continues")
	}
	expect(t, client, "HTTP/1.1 413 ")
}

func TestPlainHTTPRefusals(t *testing.T) {
	b := start(t, nil)
	refused := func(client net.Conn, status int, reason string) {
		t.Helper()
		r, err := http.ReadResponse(bufio.NewReader(client), nil)
		must(t, err)
		r.Body.Close()
		client.Close()
		if r.StatusCode != status {
			t.Errorf("%s, want %d", r.Status, status)
		}
		b.await("the refusal is logged", func() bool { return strings.Contains(b.log.String(), "reason="+reason) })
	}
	refused(b.send(postTo("127.0.0.1:1")+"Host: "+b.partner.Addr().String()+"\r\n\r\n"), http.StatusForbidden, "destination")
	refused(b.send("GET http://"+b.partner.Addr().String()+"/ HTTP/1.1\r\n\r\n"), http.StatusProxyAuthRequired, "password")
	client, partner := b.post("")
	partner.Close()
	refused(client, http.StatusBadGateway, "unanswered")
	client, partner = b.post("Transfer-Encoding: chunked\r\n")
	write(t, client, "x\r\n")
	refused(client, http.StatusBadRequest, "malformed")
	if _, err := io.ReadAll(partner); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the partner of an invalid upload reads %v, want a reset", err)
	}
	b.await("all tunnels end", func() bool { return b.open.Load() == 0 })
}

func TestClientsAreRefusedInTheirOwnProtocol(t *testing.T) {
	const tlsAlert = "\x15\x03\x03\x00\x02\x02\x28"
	expect(t, start(t, nil).send("\x16\x03\x01"), tlsAlert) // the proxy has no certificate
	b := start(t, nil)
	for range maxPendingPerAddr {
		b.pending.Acquire(netip.MustParseAddr("127.0.0.1"))
	}
	for says, want := range map[string]string{"CONNECT": "HTTP/1.1 503 too many connections", "": "HTTP/1.1 503 ", "\x05\x01\x00": "\x05\xff", "\x16": tlsAlert} {
		// If the machine stalls, the proxy misses the first byte and answers in HTTP.
		b.await("the client is refused in its protocol", func() bool {
			client := b.send(says)
			defer client.Close()
			got, _ := io.ReadAll(client)
			if len(got) == 0 {
				t.Fatalf("%q gets no answer", says)
			}
			return strings.HasPrefix(string(got), want)
		})
	}
}
