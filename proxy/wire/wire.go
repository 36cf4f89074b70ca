// Package wire speaks with the clients of a proxy: HTTP CONNECT and SOCKS5, told apart by their first byte.
package wire

import (
	"bufio"
	"io"

	"github.com/sallyport/sallyport/proxy"
)

// Admit checks a name and password, and returns nil if they are accepted. Both are "" if the client gave none.
type Admit func(user, password string) *proxy.Refusal

// Ask is the request of an admitted client. An Ask with only a Target stands for a client of a forwarded port, which
// gets no answer.
type Ask struct {
	User   string
	Target proxy.Target
	// Early is what the client sent behind its request, before the answer.
	Early []byte

	client io.Writer
	answer func(io.Writer, *proxy.Refusal) error
}

// Answer tells the client that it is connected or, with a Refusal, why not.
func (a *Ask) Answer(refusal *proxy.Refusal) error {
	if a.answer == nil {
		return nil
	}
	return a.answer(a.client, refusal)
}

// mostRequestBytes limits the size of a request, in bytes. Browsers and libraries send a few hundred.
const mostRequestBytes = 16 << 10

// client is a connection whose request is being read.
type client struct {
	io.Writer
	in *bufio.Reader
	// left is the reader below in, and enforces mostRequestBytes.
	left *io.LimitedReader
}

// The first byte that a SOCKS5 or a TLS client sends.
const (
	socksVersion = 5
	tlsHandshake = 0x16
)

// IsTLS reports whether a connection's first byte begins a TLS handshake.
func IsTLS(first byte) bool { return first == tlsHandshake }

// Read reads and authenticates the client's request. If the error contains a Refusal, the client has been sent it. Any
// other error means that the client has gone.
func Read(conn io.ReadWriter, admit Admit) (*Ask, error) {
	left := &io.LimitedReader{R: conn, N: mostRequestBytes}
	c := client{conn, bufio.NewReaderSize(left, 1<<10), left}
	first, err := c.in.Peek(1)
	if err != nil {
		return nil, err
	}
	read := c.http
	if first[0] == socksVersion {
		read = c.socks
	}
	ask, err := read(admit)
	if err != nil {
		return nil, err
	}
	ask.client = conn
	ask.Early, _ = c.in.Peek(c.in.Buffered())
	if len(ask.Early) == 0 {
		ask.Early = nil // an empty slice would keep the reader's buffer alive as long as the tunnel
	}
	return ask, nil
}
