package wire

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"

	"github.com/sallyport/sallyport/internal/plain"
	"github.com/sallyport/sallyport/proxy"
)

// longestPrinted is how much of a client's input a message quotes.
const longestPrinted = 80

// http reads a CONNECT request. After one without credentials it reads the next: many clients send theirs only when
// challenged, on the same connection (RFC 9110, 9.3.6 and 11.7).
func (c client) http(admit Admit) (*Ask, error) {
	var asked error // the challenge, once one was sent
	for {
		c.left.N = mostRequestBytes
		r, err := http.ReadRequest(c.in)
		if err != nil {
			return nil, errors.Join(c.readError(err), asked)
		}
		if r.Method != http.MethodConnect {
			return nil, c.refuse(proxy.Refuse(proxy.Unsupported, "this proxy makes tunnels only, and was asked to %s: ask for https://, or use it by SOCKS5", plain.Brief(r.Method, longestPrinted)))
		}
		r.Header["Authorization"] = r.Header["Proxy-Authorization"]
		user, password, given := r.BasicAuth()
		if refusal := admit(user, password); refusal != nil {
			again := refusal.Reason == proxy.Unknown && !given && !r.Close && r.ContentLength == 0
			if err := writeRefusal(c, refusal, again); err != nil || !again {
				return nil, errors.Join(err, refusal)
			}
			asked = refusal
			continue
		}
		target, err := proxy.ParseTarget(r.RequestURI)
		if err != nil {
			return nil, c.refuse(proxy.Refuse(proxy.Malformed, "%v", err))
		}
		return &Ask{User: user, Target: target, answer: answerHTTP}, nil
	}
}

// readError explains why no request could be read: it is too long, the client has gone, or it speaks another protocol.
func (c client) readError(err error) error {
	var network net.Error
	switch {
	case c.left.N <= 0:
		return c.refuse(proxy.Refuse(proxy.Malformed, "the request has more than %d KiB: send fewer headers", mostRequestBytes>>10))
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), errors.As(err, &network):
		return err
	}
	return c.refuse(proxy.Refuse(proxy.Malformed, "this is no request of HTTP or SOCKS5 (%s): see how the client is told of its proxy", plain.Brief(err.Error(), 2*longestPrinted)))
}

func (c client) refuse(why *proxy.Refusal) error { return errors.Join(answerHTTP(c, why), why) }

func answerHTTP(w io.Writer, refusal *proxy.Refusal) error {
	if refusal != nil {
		return writeRefusal(w, refusal, false)
	}
	_, err := io.WriteString(w, "HTTP/1.1 200 Connected\r\n\r\n")
	return err
}

// writeRefusal puts the message in the status line, which is what clients show, and in the body. again keeps the
// connection open for another request.
func writeRefusal(w io.Writer, why *proxy.Refusal, again bool) error {
	header := ""
	if why.Reason == proxy.Unknown {
		header = "Proxy-Authenticate: Basic realm=\"sallyport\", charset=\"UTF-8\"\r\n"
	}
	if why.Reason == proxy.Unsupported {
		header = "Allow: CONNECT\r\n"
	}
	if !again {
		header += "Connection: close\r\n"
	}
	text := plain.Text(why.Message)
	_, err := fmt.Fprintf(w, "HTTP/1.1 %d %s\r\n%sContent-Type: text/plain; charset=utf-8\r\nContent-Length: %d\r\n\r\n%[2]s\n", why.Reason.HTTP(), text, header, len(text)+1)
	return err
}
