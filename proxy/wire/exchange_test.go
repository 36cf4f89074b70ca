package wire

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/sallyport/sallyport/proxy"
)

// exchanged is what both ends of an exchange receive.
type exchanged struct {
	target          proxy.Target
	partner, client string
	err             error
}

// exchange forwards a client's whole input, and a partner's. wrap decides in which pieces they arrive.
func exchange(request, response string, wrap func(io.Reader) io.Reader) exchanged {
	client := &spoken{Reader: wrap(strings.NewReader(request))}
	ask, err := Read(client, anyone)
	if err != nil || ask.Exchange == nil {
		return exchanged{client: client.String(), err: err}
	}
	client.Reader = io.MultiReader(bytes.NewReader(ask.Early), client.Reader)
	var partner bytes.Buffer
	send := func() error { return ask.Exchange.Send(&partner, client) }
	receive := func() error { return ask.Exchange.Receive(client, wrap(strings.NewReader(response))) }
	if ask.Exchange.upgrade { // Send waits for the response
		err = errors.Join(receive(), send())
	} else if err = send(); err == nil {
		err = receive()
	}
	return exchanged{ask.Target, partner.String(), client.String(), err}
}

func whole(r io.Reader) io.Reader { return r }

// crlf writes | as CRLF.
func crlf(s string) string { return strings.ReplaceAll(s, "|", "\r\n") }

const (
	get      = "GET http://a.example/ HTTP/1.1||"
	post     = "POST http://a.example/ HTTP/1.1|"
	posted   = "POST / HTTP/1.1|Host: a.example|Via: 1.1 sallyport|"
	ok       = "HTTP/1.1 200 OK|"
	okayed   = ok + "Via: 1.1 sallyport|"
	chunks   = "Transfer-Encoding: chunked|"
	closing  = "Connection: close||"
	upgrade  = "Connection: Upgrade|Upgrade: websocket||"
	smuggled = "GET http://b.example/ HTTP/1.1|Proxy-Authorization: Basic eDp5||"
)

// exchanges gives what the partner and the client receive. An empty expectation is not compared.
var exchanges = map[string]struct {
	request, response string
	partner, client   string
	reset             bool
}{
	"fields keep their case and order, and the URL its bytes": {
		request: "GET http://A.example:8080/a%2fb/../c?d={e}#f HTTP/1.1|z: 1|SOAPAction: x|z: 2|Authorization: y|Host: b.example||",
		partner: "GET /a%2fb/../c?d={e} HTTP/1.1|Host: A.example:8080|z: 1|SOAPAction: x|z: 2|Authorization: y|Via: 1.1 sallyport|" + closing,
	},
	"hop-by-hop fields are removed": {
		request:  post + "proxy-authorization: Basic eDp5|Proxy-Connection: keep-alive|Connection: X-A, content-length|x-a: 1|Keep-Alive: 5|TE: gzip|Upgrade: h2c|Content-Length: 2||hi",
		partner:  posted + "Content-Length: 2|" + closing + "hi",
		response: ok + "Connection: close, X-B|X-B: 1|Proxy-Authenticate: Basic|Keep-Alive: 5|Content-Length: 2||ho and more",
		client:   okayed + "Content-Length: 2|" + closing + "ho",
	},
	"a second request is not forwarded":  {request: post + "Content-Length: 1||a" + smuggled, partner: posted + "Content-Length: 1|" + closing + "a"},
	"a body needs a declared length":     {request: post + "|" + smuggled, partner: posted + closing},
	"equal lengths are merged":           {request: post + "Content-Length: 1, 1|Content-Length: 1||a", partner: posted + "Content-Length: 1|" + closing + "a"},
	"a truncated upload stays truncated": {request: post + chunks + "|5|ab", partner: posted + chunks + closing + "5|ab"},
	"chunks and trailers": {
		request:  post + chunks + "|02;x=y|ab|0|Sum: 1|Proxy-Authorization: x|Host: b||" + smuggled,
		partner:  posted + chunks + closing + "2|ab|0|Sum: 1||",
		response: ok + "Content-Length: 1|" + chunks + "|A|0123456789|0|Sum: 2||more",
		client:   okayed + chunks + closing + "a|0123456789|0|Sum: 2||",
	},
	"OPTIONS for the server": {
		request: "OPTIONS http://a.example HTTP/1.1|Max-Forwards: 3||",
		partner: "OPTIONS * HTTP/1.1|Host: a.example|Max-Forwards: 2|Via: 1.1 sallyport|" + closing,
	},
	"HEAD has no body": {request: "HEAD http://a.example/ HTTP/1.1||", response: ok + "Content-Length: 2||no", client: okayed + "Content-Length: 2|" + closing},
	"304 has no body":  {request: get, response: "HTTP/1.1 304 x||no", client: "HTTP/1.1 304 x|Via: 1.1 sallyport|" + closing},
	"interim responses": {
		request: get, response: "HTTP/1.1 103 Early Hints|Link: x||" + ok + "|all",
		client: "HTTP/1.1 103 Early Hints|Link: x|Via: 1.1 sallyport||" + okayed + closing + "all",
	},
	"an old server's head is repaired":       {request: get, response: "HTTP/1.0 200\nA : 1\n\t2\n\nall", client: "HTTP/1.1 200 |A: 1 2|Via: 1.0 sallyport|" + closing + "all"},
	"a short body stays short":               {request: get, response: ok + "Content-Length: 9||half", client: okayed + "Content-Length: 9|" + closing + "half"},
	"truncated chunks get no last chunk":     {request: get, response: ok + chunks + "|4|half|", client: okayed + chunks + closing + "4|half|"},
	"an invalid chunk in a response resets":  {request: get, response: ok + chunks + "|4|half|x|", client: okayed + chunks + closing + "4|half|", reset: true},
	"truncated chunks reset a client of 1.0": {request: "GET http://a.example/ HTTP/1.0||", response: ok + chunks + "|4|half|", client: okayed + closing + "half", reset: true},
	"a client of 1.0 gets no chunks and no interim response": {
		request:  "GET http://a.example/ HTTP/1.0|Expect: 100-continue|" + upgrade,
		partner:  "GET / HTTP/1.1|Host: a.example|Via: 1.0 sallyport|" + closing,
		response: "HTTP/1.1 100 Continue||" + ok + chunks + "|3|all|0||", client: okayed + closing + "all",
	},
	"an accepted upgrade": {
		request: post + upgrade + "ping", partner: posted + upgrade + "ping",
		response: "HTTP/1.1 101 Go|" + upgrade + "pong", client: "HTTP/1.1 101 Go|Via: 1.1 sallyport|" + upgrade + "pong",
	},
	"an offer of h2c": {
		request: post + "Connection: Upgrade, HTTP2-Settings|Upgrade: h2c|HTTP2-Settings: AAMA||",
		partner: posted + "Connection: Upgrade|Upgrade: h2c|Connection: HTTP2-Settings|HTTP2-Settings: AAMA||", response: ok + "|no", client: okayed + closing + "no",
	},
	"a declined upgrade": {request: post + upgrade + smuggled, partner: posted + upgrade, response: ok + "|no", client: okayed + closing + "no"},
}

func TestExchange(t *testing.T) {
	for name, c := range exchanges {
		t.Run(name, func(t *testing.T) {
			if c.response == "" {
				c.response = ok + "|"
			}
			for _, wrap := range []func(io.Reader) io.Reader{whole, iotest.OneByteReader, iotest.DataErrReader} {
				got := exchange(crlf(c.request), crlf(c.response), wrap)
				if (got.err != nil) != c.reset {
					t.Errorf("error %v, want a reset: %v", got.err, c.reset)
				}
				if c.partner != "" && got.partner != crlf(c.partner) {
					t.Errorf("the partner receives\n%q, want\n%q", got.partner, crlf(c.partner))
				}
				if c.client != "" && got.client != crlf(c.client) {
					t.Errorf("the client receives\n%q, want\n%q", got.client, crlf(c.client))
				}
			}
		})
	}
}

func TestAmbiguousRequestsAreRefused(t *testing.T) {
	for _, request := range []string{
		post + "Content-Length: 5|" + chunks + "|0||",
		post + "Content-Length: 1|Content-Length: 2||ab",
		post + "Content-Length: +1||a",
		post + "Content-Length:||",
		post + "Content-Length: 9223372036854775808||",
		post + "Content-Length : 1||a",
		post + "A: b| Content-Length: 1||a",
		post + "A: b\rContent-Length: 1||a",
		post + "Transfer-Encoding: gzip, chunked||0||",
		post + "Transfer-Encoding: chun\u212aed||0||",
		post + chunks + chunks + "|0||",
		post + chunks + "|1\na|0||",
		post + chunks + "|1;a\nb|a|0||",
		post + chunks + "|0x1|a|0||",
		post + chunks + "|1|abc0||",
		post + chunks + "|10000000000000001|a|0||",
		post + chunks + "|1;" + strings.Repeat("a", maxChunkLineBytes) + "|a|0||",
		"POST http://a.example/ HTTP/1.0|" + chunks + "|0||",
		"GET http://a.example/\ra HTTP/1.1||",
		"GET http://a.example/ a HTTP/1.1||",
		"GET http://a.example:secret@b.example/ HTTP/1.1||",
		"GET http://a.example\\.b.example/ HTTP/1.1||",
		"GET http://ban\u212a.example/ HTTP/1.1||",
		"GET http:///a HTTP/1.1|Host: a.example||",
	} {
		got := exchange(crlf(request), crlf(ok+"|"), iotest.OneByteReader)
		if !errors.As(got.err, new(*proxy.Refusal)) || !strings.HasPrefix(got.client, "HTTP/1.1 400 ") || strings.Contains(got.client, "secret") {
			t.Errorf("%.80q: %v; the client receives %q", request, got.err, got.client)
		}
		if _, _, _, err := parseRequest(got.partner); err == nil {
			t.Errorf("%.80q: the partner receives a complete request: %q", request, got.partner)
		}
	}
}

func TestInvalidResponsesBecome502(t *testing.T) {
	for _, response := range []string{
		"", ok + "A: b", "SSH-2.0-OpenSSH_9.2|", "HTTP/1.1 20 OK||", ok + "Content-Length: 1, 2||", ok + "A: b\rc||",
		"HTTP/1.1 101 Unasked|" + upgrade, ok + strings.Repeat("A: b|", maxResponseHeadBytes/6) + "|",
	} {
		got := exchange(crlf(get), crlf(response), whole)
		if !errors.As(got.err, new(*proxy.Refusal)) || !strings.HasPrefix(got.client, "HTTP/1.1 502 a.example:80 ") {
			t.Errorf("%.80q: %v; the client receives %.200q", response, got.err, got.client)
		}
	}
}

// parseRequest reads one request and its body with net/http. rest is the number of bytes after it.
func parseRequest(text string) (r *http.Request, body []byte, rest int64, err error) {
	in := bufio.NewReader(strings.NewReader(text))
	if r, err = http.ReadRequest(in); err != nil {
		return nil, nil, 0, err
	}
	if body, err = io.ReadAll(r.Body); err == nil {
		rest, err = io.Copy(io.Discard, in)
	}
	return r, body, rest, err
}

// FuzzExchange uses net/http as a second parser. The partner must receive one request, for the checked host, with the
// client's body and without the proxy's password. The client must receive one response, with the partner's body.
func FuzzExchange(f *testing.F) {
	for _, c := range exchanges {
		f.Add(crlf(c.request), crlf(c.response))
	}
	f.Fuzz(func(t *testing.T, request, response string) {
		got := exchange(request, response, whole)
		if slow := exchange(request, response, iotest.OneByteReader); got.err == nil && slow != got {
			t.Fatalf("at once: %+v; byte by byte: %+v", got, slow)
		}
		forwarded, body, rest, err := parseRequest(got.partner)
		if err != nil || strings.Contains(got.client, "HTTP/1.1 101 ") {
			return
		}
		if rest > 0 || forwarded.Header["Proxy-Authorization"] != nil || forwarded.Trailer["Proxy-Authorization"] != nil {
			t.Fatalf("the partner receives %q", got.partner)
		}
		host, err := proxy.ParseTarget(forwarded.Host)
		if err != nil {
			host, _ = proxy.ParseTarget(forwarded.Host + ":80")
		}
		if host != got.target {
			t.Fatalf("%s was checked, and the partner receives %q", got.target, got.partner)
		}
		if _, sent, _, err := parseRequest(request); err == nil && !bytes.Equal(sent, body) {
			t.Fatalf("the client sent the body %q, and the partner receives %q", sent, body)
		}
		if got.err != nil {
			return
		}
		received, rest, err := parseResponse(got.client, forwarded)
		sent, _, sentErr := parseResponse(response, forwarded)
		// net/http ignores a field with whitespace before its colon, which the proxy repairs.
		readAlike := sentErr == nil && !strings.Contains(response, " :") && !strings.Contains(response, "\t:")
		if err == nil && (rest > 0 || readAlike && !bytes.Equal(sent, received)) {
			t.Fatalf("the partner sent %q, and the client receives %q", response, got.client)
		}
	})
}

// parseResponse returns the body of the final response, as net/http reads it.
func parseResponse(text string, request *http.Request) (body []byte, rest int64, err error) {
	in := bufio.NewReader(strings.NewReader(text))
	for {
		r, err := http.ReadResponse(in, request)
		if err != nil {
			return nil, 0, err
		}
		body, err = io.ReadAll(r.Body)
		r.Body.Close()
		if err != nil {
			return nil, 0, err
		}
		if r.StatusCode >= http.StatusOK {
			rest, err = io.Copy(io.Discard, in)
			return body, rest, err
		}
	}
}
