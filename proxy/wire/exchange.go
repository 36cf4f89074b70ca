package wire

import (
	"errors"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/net/http/httpguts"

	"github.com/sallyport/sallyport/internal/escape"
	"github.com/sallyport/sallyport/proxy"
)

// Exchange forwards one request for an http:// URL, and its response. A connection carries only one exchange, so a
// second request can neither skip the checks nor hide in the body of the first.
//
// Send and Receive run at the same time. Each returns nil if its direction ends with a half-close, and an error if the
// connections must be reset. If the error contains a Refusal, the client has been sent it.
type Exchange struct {
	request *request
	target  proxy.Target
	line    string  // the request line for the partner
	fields  fields  // the header fields for the partner
	body    framing // the length of the request's body, or chunked, or undeclared (no body)
	upgrade bool    // the client offers another protocol

	answering sync.Mutex // held while a response's header is written to the client; guards answered
	answered  bool       // the client's final response has begun
	switched  chan bool  // receives whether the partner has accepted the upgrade
}

// newExchange translates a request in absolute-form (RFC 9112, 3.2.2) into the request for the partner.
func newExchange(r *request) (*Exchange, *proxy.Refusal) {
	url, _, _ := strings.Cut(r.target[len(scheme):], "#")
	authority, path := url, ""
	if i := strings.IndexAny(url, "/?"); i >= 0 {
		authority, path = url[:i], url[i:]
	}
	switch {
	case path == "" && r.method == http.MethodOptions:
		path = "*" // RFC 9112, 3.2.4
	case !strings.HasPrefix(path, "/"):
		path = "/" + path
	}
	if strings.Contains(authority, "@") { // RFC 9110, 4.2.4
		return nil, proxy.Refuse(proxy.Malformed, "the URL contains a user name: send credentials in the Authorization header")
	}
	if !httpguts.ValidHostHeader(authority) {
		return nil, proxy.Refuse(proxy.Malformed, "the URL's host %q has invalid characters: write it in ASCII (Punycode)", escape.Brief(authority, longestPrinted))
	}
	authority = strings.TrimSuffix(authority, ":")
	hostPort := authority
	if strings.LastIndexByte(authority, ':') <= strings.LastIndexByte(authority, ']') { // no port; an IPv6 address has colons too
		hostPort += ":80"
	}
	target, err := proxy.ParseTarget(hostPort)
	if err != nil {
		return nil, proxy.Refuse(proxy.Malformed, "%v", err)
	}
	body, err := r.fields.framing(r.version)
	if err != nil {
		return nil, badRequest(err)
	}
	// The partner must see the host that was checked, whatever the client's Host field says.
	out := append(fields{{"Host", authority}}, r.fields.endToEnd(r.version).without("host")...)
	if r.version == http10 {
		out = out.without("expect") // RFC 9110, 10.1.1
	}
	if r.method == http.MethodOptions || r.method == http.MethodTrace {
		if refusal := countHop(out); refusal != nil {
			return nil, refusal
		}
	}
	connection := r.fields.upgrade()
	upgrade := connection != nil && r.version != http10 && slices.Contains(r.fields.list("Connection"), "upgrade")
	if !upgrade {
		connection = fields{{"Connection", "close"}}
	} else if settings := r.fields.values("HTTP2-Settings"); len(settings) == 1 { // part of an offer of h2c (RFC 7540, 3.2.1)
		out = out.without("http2-settings")
		connection = append(connection, field{"Connection", "HTTP2-Settings"}, field{"HTTP2-Settings", settings[0]})
	}
	return &Exchange{
		request: r, target: target, line: r.method + " " + path + " HTTP/1.1", fields: slices.Concat(out, body.fields(), connection),
		body: body, upgrade: upgrade, switched: make(chan bool, 1),
	}, nil
}

// countHop decrements Max-Forwards (RFC 9110, 7.6.2).
func countHop(fs fields) *proxy.Refusal {
	for i, f := range fs {
		if hops, err := strconv.ParseUint(f.value, 10, 64); err == nil && strings.EqualFold(f.name, "Max-Forwards") {
			if hops == 0 {
				return proxy.Refuse(proxy.Unsupported, "Max-Forwards is 0, and the proxy does not answer OPTIONS or TRACE itself: raise Max-Forwards")
			}
			fs[i].value = strconv.FormatUint(hops-1, 10)
		}
	}
	return nil
}

func badRequest(err error) *proxy.Refusal {
	return proxy.Refuse(proxy.Malformed, "the request's body cannot be forwarded (%v): send one Content-Length, or valid chunks", err)
}

// Send writes the request to the partner, and streams its body. It discards whatever the client sends after the body,
// unless the partner switches protocols. It writes to the client only to refuse an invalid body.
func (x *Exchange) Send(partner io.Writer, client io.ReadWriter) error {
	s := newStream(partner, client)
	err := writeHead(s.out, x.line, x.fields)
	switch {
	case err != nil:
	case x.body == chunked:
		err = s.copyChunks(false) // false: keep the chunked encoding
	case x.body != undeclared:
		err = s.copy(int64(x.body))
	}
	if isSyntax(err) {
		return x.refuse(client, badRequest(err))
	}
	if err == nil {
		_, err = s.in.Peek(1) // notices a client that leaves before the response
	}
	if err != nil {
		return s.end(err)
	}
	if err := s.out.Flush(); err != nil {
		return err
	}
	if x.upgrade && <-x.switched {
		return s.end(s.copyRest())
	}
	_, err = io.Copy(io.Discard, s.in)
	return err
}

var errAnswered = errors.New("the client has a response already")

// refuse sends the client a refusal as its response, unless another response has begun.
func (x *Exchange) refuse(client io.Writer, why *proxy.Refusal) error {
	x.answering.Lock()
	defer x.answering.Unlock()
	if x.answered {
		return errAnswered
	}
	x.answered = true
	return errors.Join(x.request.refuse(client, why), why)
}
