package wire

import (
	"bufio"
	"errors"
	"io"
	"os"

	"github.com/sallyport/sallyport/proxy"
)

// Admit checks a name and password, and returns nil if they are accepted. Both are "" if the client gave none.
type Admit func(user, password string) *proxy.Refusal

// ClientRequest is the request of an authenticated client. A listener with a fixed target speaks no proxy protocol. Its clients
// get a ClientRequest with only a Target, for which Answer sends nothing.
type ClientRequest struct {
	User   string
	Target proxy.Target
	// Early is the data that the client sent after its request, without waiting for the reply.
	Early []byte
	// Exchange forwards a request for an http:// URL. It is nil for a tunnel, whose bytes pass unchanged.
	Exchange *Exchange

	client io.Writer
	answer func(io.Writer, *proxy.Refusal) error
}

// Answer tells the client that it is connected or, with a Refusal, why not.
func (a *ClientRequest) Answer(refusal *proxy.Refusal) error {
	if a.answer == nil {
		return nil
	}
	return a.answer(a.client, refusal)
}

// maxRequestBytes limits the head of an HTTP request, and the trailers of a body. Typical clients send a few hundred bytes.
const maxRequestBytes = 16 << 10

// client is a connection whose request is being read.
type client struct {
	io.Writer
	in *bufio.Reader
}

// The first byte that a SOCKS5, a SOCKS4 or a TLS client sends.
const (
	socksVersion  = 5
	socks4Version = 4
	tlsHandshake  = 0x16
)

// IsTLS reports whether a connection's first byte begins a TLS handshake.
func IsTLS(first byte) bool { return first == tlsHandshake }

var tooSlow = proxy.Refuse(proxy.Malformed, "the client sent no complete request in time: check that it is configured to use this port as an HTTP or SOCKS5 proxy")

// Reject refuses a client of which only the first byte is known, in the protocol that this byte begins. The returned error
// wraps why.
func Reject(w io.Writer, first byte, why *proxy.Refusal) error {
	var err error
	switch first {
	case socksVersion:
		_, err = w.Write([]byte{socksVersion, noMethod})
	case socks4Version:
		_, err = w.Write([]byte{0, 91, 0, 0, 0, 0, 0, 0}) // request rejected or failed
	case tlsHandshake:
		_, err = w.Write([]byte{21, 3, 3, 0, 2, 2, 40}) // fatal alert handshake_failure (RFC 8446, 6)
	default:
		err = new(request).refuse(w, why)
	}
	return errors.Join(err, why)
}

// Read reads and authenticates the client's request. If the error contains a Refusal, the client was refused, and was told why
// where its protocol allows that. Any other error means that the client has gone.
func Read(conn io.ReadWriter, admit Admit) (*ClientRequest, error) {
	c := client{conn, bufio.NewReaderSize(conn, 1<<10)}
	first, err := c.in.Peek(1)
	if err != nil {
		return nil, c.readError(err)
	}
	var req *ClientRequest
	switch first[0] {
	case socksVersion:
		// A SOCKS5 client that has timed out gets no reply, because it could mistake one for the answer to another message. The
		// reason goes only into the error, for the log.
		if req, err = c.socks(admit); errors.Is(err, os.ErrDeadlineExceeded) {
			err = errors.Join(err, tooSlow)
		}
	case socks4Version:
		err = Reject(conn, first[0], proxy.Refuse(proxy.Unsupported, "the client uses SOCKS4, which this proxy does not support: configure it for SOCKS5 (socks5h://) or HTTP"))
	default:
		req, err = c.http(admit)
	}
	if err != nil {
		return nil, err
	}
	req.client = conn
	req.Early, _ = c.in.Peek(c.in.Buffered())
	if len(req.Early) == 0 {
		req.Early = nil // an empty slice would keep the reader's buffer alive as long as the tunnel
	}
	return req, nil
}
