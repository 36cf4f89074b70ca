package server

import (
	"errors"
	"io"
	"sync"

	"golang.org/x/sys/unix"
)

// buffers is the pool of read buffers. A tunnel (a client's connection through the proxy to its target) borrows a buffer only
// while data passes. Tunnels are mostly idle, and a permanent buffer for each direction would be most of a tunnel's memory.
var buffers = sync.Pool{New: func() any { return new([64 << 10]byte) }}

// copyStream writes early, the bytes that were already read from the connection, and then everything that it reads from the
// connection. It returns nil at EOF.
func copyStream(to io.Writer, from *tunnelConn, early []byte) error {
	if len(early) > 0 {
		if _, err := to.Write(early); err != nil {
			return err
		}
	}
	in := newInput(from)
	for {
		piece, err := in.next()
		if len(piece) > 0 {
			if _, writeErr := to.Write(piece); writeErr != nil {
				err = writeErr
			}
		}
		in.done()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// input reads from one connection of a tunnel, piece by piece.
type input struct {
	socket   *socket
	readFunc func(fd uintptr) bool // the method value in.receive, stored so that it is not allocated for each read
	buffer   *[64 << 10]byte
	n        int // with err, the result of the last read(2)
	err      error

	// A TLS connection is read into a buffer of its own: polling the socket would miss data that TLS has buffered.
	secure io.Reader
	record []byte
}

func newInput(conn *tunnelConn) *input {
	if conn.secure != nil {
		return &input{secure: conn.secure, record: make([]byte, 16<<10)} // the largest TLS record (RFC 8446, 5.1)
	}
	in := &input{socket: conn.socket}
	in.readFunc = in.receive
	return in
}

// next waits for a piece, which is valid until done is called. It returns io.EOF at the end.
func (in *input) next() ([]byte, error) {
	if in.secure != nil {
		n, err := in.secure.Read(in.record)
		return in.record[:n], err
	}
	if err := in.socket.raw.Read(in.readFunc); err != nil {
		return nil, err
	}
	switch {
	case in.err != nil:
		return nil, in.err
	case in.n == 0:
		return nil, in.socket.eof()
	}
	return in.buffer[:in.n], nil
}

// receive is the callback for RawConn.Read. It returns false if there is no data, to be called again when there is.
func (in *input) receive(fd uintptr) bool {
	in.buffer = buffers.Get().(*[64 << 10]byte)
	for {
		in.n, in.err = unix.Read(int(fd), in.buffer[:])
		switch {
		case errors.Is(in.err, unix.EINTR):
		case errors.Is(in.err, unix.EAGAIN):
			in.done()
			return false
		default:
			return true
		}
	}
}

// done returns the piece's buffer to the pool.
func (in *input) done() {
	if in.buffer != nil {
		buffers.Put(in.buffer)
		in.buffer = nil
	}
}
