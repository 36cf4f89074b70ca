package wire

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"golang.org/x/net/http/httpguts"

	"github.com/sallyport/sallyport/internal/escape"
	"github.com/sallyport/sallyport/proxy"
)

// An Exchange forwards one plain HTTP request and its response. This file has the response's direction, from the partner to the
// client. Exchange.Send forwards the request at the same time.

// maxResponseHeadBytes limits the status line and header fields of a partner's response.
const maxResponseHeadBytes = 64 << 10

// Receive streams the partner's interim responses and its final response to the client.
func (x *Exchange) Receive(client io.Writer, partner io.Reader) error {
	defer close(x.switched) // Send waits on it to learn whether the protocol was upgraded
	s := newStream(client, partner)
	for {
		r, err := x.readResponse(s)
		switch {
		case errors.Is(err, io.EOF):
			return x.refuse(client, proxy.Refuse(proxy.Unanswered, "%s closed the connection without a response: check that it serves plain HTTP on this port", x.target))
		case errors.Is(err, errTooLong):
			return x.refuse(client, proxy.Refuse(proxy.Unanswered, "%s sent more than %d KiB of headers: use CONNECT or SOCKS5", x.target, maxResponseHeadBytes>>10))
		case isSyntax(err):
			return x.refuse(client, proxy.Refuse(proxy.Unanswered, "%s sent an invalid response (%v): check that it serves plain HTTP on this port, or use CONNECT or SOCKS5", x.target, err))
		case err != nil:
			return err
		}
		if !r.final() && x.request.version == http10 { // HTTP/1.0 has no interim responses (RFC 9110, 15.2)
			continue
		}
		if err := x.answer(client, r); err != nil {
			return err
		}
		if r.final() {
			return s.end(x.copyResponseBody(s, r))
		}
	}
}

// response is the head of a partner's response.
type response struct {
	version, reason string
	status          int
	fields          fields
	body            framing
}

func (r *response) final() bool {
	return r.status >= http.StatusOK || r.status == http.StatusSwitchingProtocols
}

func (x *Exchange) readResponse(s stream) (*response, error) {
	head := &lineReader{s.in, maxResponseHeadBytes}
	line, err := head.first()
	if err != nil {
		return nil, err
	}
	version, rest, _ := strings.Cut(line, " ")
	code, reason, _ := strings.Cut(rest, " ")
	if !isVersion(version) || len(code) != 3 || !isDigits(code) || code[0] == '0' || !httpguts.ValidHeaderFieldValue(reason) {
		return nil, syntaxError(fmt.Sprintf("it begins with %q", escape.Brief(line, longestPrinted)))
	}
	r := &response{version: version, reason: reason, body: undeclared}
	r.status, _ = strconv.Atoi(code)
	if r.fields, err = head.fields(true); err != nil { // true: repair folded lines and spaces before a colon
		return nil, err
	}
	if r.status == http.StatusSwitchingProtocols && (!x.upgrade || r.fields.upgrade() == nil) {
		return nil, syntaxError("status 101 needs an Upgrade header in the request and in the response")
	}
	if r.status < http.StatusOK || r.status == http.StatusNoContent {
		return r, nil
	}
	if r.fields.values("Transfer-Encoding") != nil { // it overrides Content-Length (RFC 9112, 6.3)
		r.fields = r.fields.without("content-length")
	}
	r.body, err = r.fields.framing(version)
	return r, err
}

// answer writes the head of a response to the client.
func (x *Exchange) answer(client io.Writer, r *response) error {
	out := r.fields.endToEnd(r.version)                   // without the hop-by-hop fields
	if r.body != chunked || x.request.version != http10 { // an HTTP/1.0 client gets a chunked body decoded
		out = append(out, r.body.fields()...)
	}
	switch {
	case r.status == http.StatusSwitchingProtocols:
		out = append(out, r.fields.upgrade()...)
	case r.status == http.StatusUpgradeRequired && r.fields.upgrade() != nil: // RFC 9110, 15.5.22
		out = append(append(out, r.fields.upgrade()...), field{"Connection", "close"})
	case r.final():
		out = append(out, field{"Connection", "close"})
	}
	x.answering.Lock()
	defer x.answering.Unlock()
	if x.answered { // Send, which runs concurrently, has sent the client a refusal
		return errAnswered
	}
	x.answered = r.final()
	return writeHead(client, fmt.Sprintf("HTTP/1.1 %d %s", r.status, r.reason), out)
}

func (x *Exchange) copyResponseBody(s stream, r *response) error {
	switch {
	case r.status == http.StatusSwitchingProtocols:
		x.switched <- true // tells Send that the partner has accepted the upgrade
		return s.copyRest()
	case x.request.method == http.MethodHead, r.status == http.StatusNoContent, r.status == http.StatusNotModified:
		return nil
	case r.body == undeclared: // the body ends with the connection
		return s.copyRest()
	case r.body != chunked: // r.body is the Content-Length
		return s.copy(int64(r.body))
	}
	decode := x.request.version == http10
	err := s.copyChunks(decode)
	if decode && errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF // without the framing, only a reset shows the truncation
	}
	return err
}
