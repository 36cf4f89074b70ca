package wire

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/sallyport/sallyport/internal/escape"
	"github.com/sallyport/sallyport/proxy"
)

// scheme begins the only URLs that the proxy forwards requests for.
const scheme = "http://"

// request is the head of a client's HTTP request.
type request struct {
	method, target, version string
	fields                  fields
}

// http reads a CONNECT request, or a request for an http:// URL. If the request lacks credentials, http answers 407 and reads
// another request. Many clients send credentials only after that challenge, on the same connection (RFC 9110, 9.3.6 and 11.7).
// admit checks the user name and password.
func (c client) http(admit Admit) (*ClientRequest, error) {
	var challenge error // the refusal that was sent as a 407, if any
	for {
		r, err := c.readRequest()
		if err != nil {
			// The client has left or stalled after the challenge, so report the missing credentials.
			if challenge != nil && !isSyntax(err) {
				return nil, errors.Join(err, challenge)
			}
			return nil, c.readError(err)
		}
		refuse := func(why *proxy.Refusal) error { return errors.Join(r.refuse(c, why), why) }
		if r.method != http.MethodConnect && !strings.HasPrefix(strings.ToLower(r.target), scheme) {
			// The target is not quoted: a URL may contain a password or a token.
			return nil, refuse(proxy.Refuse(proxy.Unsupported,
				"%s: the request has no http:// URL: configure this address as the client's proxy, and use CONNECT or SOCKS5 for other schemes", escape.Brief(r.method, longestPrinted)))
		}
		user, password, hasCredentials := (&http.Request{Header: http.Header{"Authorization": r.fields.values("Proxy-Authorization")}}).BasicAuth()
		if refusal := admit(user, password); refusal != nil {
			keepOpen := refusal.Reason == proxy.BadCredentials && !hasCredentials && r.keepsAlive()
			if err := r.writeRefusal(c, refusal.Reason.HTTP(), refusal, keepOpen); err != nil || !keepOpen {
				return nil, errors.Join(err, refusal)
			}
			challenge = refusal
			continue
		}
		if r.method != http.MethodConnect {
			x, refusal := newExchange(r)
			if refusal != nil {
				return nil, refuse(refusal)
			}
			return &ClientRequest{User: user, Target: x.target, Exchange: x, answer: r.answer}, nil
		}
		target, err := proxy.ParseTarget(r.target)
		if err != nil {
			return nil, refuse(proxy.Refuse(proxy.Malformed, "%v", err))
		}
		return &ClientRequest{User: user, Target: target, answer: r.answer}, nil
	}
}

func (c client) readRequest() (*request, error) {
	head := &lineReader{c.in, maxRequestBytes}
	line, err := head.first()
	if err != nil {
		return nil, err
	}
	parts := strings.Split(line, " ")
	if len(parts) != 3 || !httpguts.ValidHeaderFieldName(parts[0]) || !isVersion(parts[2]) ||
		strings.ContainsFunc(parts[1], func(r rune) bool { return r < ' ' || r == 0x7f }) {
		return nil, invalid("request line that begins with", parts[0])
	}
	r := &request{method: parts[0], target: parts[1], version: parts[2]}
	r.fields, err = head.fields(false) // false: reject malformed fields instead of repairing them
	return r, err
}

// keepsAlive reports whether another request can follow this head directly.
func (r *request) keepsAlive() bool {
	body, err := r.fields.framing(r.version) // the body's length; undeclared: there is no body
	connection := r.fields.list("Connection")
	return err == nil && (body == undeclared || body == 0) && !slices.Contains(connection, "close") &&
		(r.version != http10 || slices.Contains(connection, "keep-alive"))
}

// readError tells the client why no request could be read, unless the client has gone.
func (c client) readError(err error) error {
	status := http.StatusBadRequest
	var why *proxy.Refusal
	switch {
	case errors.Is(err, errTooLong):
		why = proxy.Refuse(proxy.Malformed, "the request has more than %d KiB: send fewer headers", maxRequestBytes>>10)
	case isSyntax(err):
		why = proxy.Refuse(proxy.Malformed, "this is no request of HTTP or SOCKS5 (%v): check the client's proxy settings", err)
	case errors.Is(err, os.ErrDeadlineExceeded):
		status, why = http.StatusRequestTimeout, tooSlow
	default:
		return err
	}
	return errors.Join(new(request).writeRefusal(c, status, why, false), why)
}

// answer tells the client the proxy's decision: the refusal or, if that is nil, that its tunnel is open.
func (r *request) answer(w io.Writer, refusal *proxy.Refusal) error {
	switch {
	case refusal != nil:
		return r.refuse(w, refusal)
	case r.method == http.MethodConnect:
		return writeHead(w, "HTTP/1.1 200 Connected", nil)
	}
	return nil // the partner responds
}

func (r *request) refuse(w io.Writer, why *proxy.Refusal) error {
	return r.writeRefusal(w, why.Reason.HTTP(), why, false)
}

// writeRefusal puts the message in the status line, which is what clients show, and in the body. keepOpen keeps the connection
// open for another request.
func (r *request) writeRefusal(w io.Writer, status int, why *proxy.Refusal, keepOpen bool) error {
	header := ""
	if why.Reason == proxy.BadCredentials {
		header = "Proxy-Authenticate: Basic realm=\"sallyport\", charset=\"UTF-8\"\r\n"
	}
	if why.Reason == proxy.Unsupported {
		header = "Allow: CONNECT\r\n"
	}
	if !keepOpen {
		header += "Connection: close\r\n"
	}
	text := escape.Text(why.Message)
	body := text + "\n"
	if r.method == http.MethodHead {
		body = ""
	}
	_, err := fmt.Fprintf(w, "HTTP/1.1 %d %s\r\n%sContent-Type: text/plain; charset=utf-8\r\nContent-Length: %d\r\n\r\n%s", status, text, header, len(text)+1, body)
	return err
}
