package continuous

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/cmd/sallyport/reflector"
)

// This file is the TCP client of a "sallyport reflect" server, which begins each connection with a line that has the
// client's source address. A measurement uses many short connections, and one that is kept open.

const (
	// firstTimeout is for the connections at the start of a measurement. It leaves TCP time to send each step of its handshake
	// again, twice.
	firstTimeout = 5 * time.Second
	// attemptTimeout ends an attempt before TCP repeats a step of its handshake, which it does after one second (RFC 6298).
	attemptTimeout = 950 * time.Millisecond
	// keepTries is how often openKept tries. The server waits only briefly for the first reflector.KeepOpen request. If that
	// packet is lost, the server closes the connection before TCP retransmits it.
	keepTries = 3
)

// connectResult is the result of one connection.
type connectResult struct {
	seen netip.Addr    // the source address that the server saw; the zero Addr if it has not reported one
	took time.Duration // for the handshake
}

// connect opens a connection, reads the source address that the server reports, and closes it without sending data. The
// timeout applies separately to the handshake and to the read.
func connect(ctx context.Context, to string, timeout time.Duration) (connectResult, error) {
	conn, took, err := dial(ctx, to, timeout)
	if err != nil {
		return connectResult{}, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	seen, err := reflector.ReadSource(conn, timeout)
	return connectResult{seen: seen, took: took}, cmp.Or(ctx.Err(), err)
}

func dial(ctx context.Context, to string, timeout time.Duration) (net.Conn, time.Duration, error) {
	start := time.Now()
	conn, err := (&net.Dialer{Timeout: timeout}).DialContext(ctx, "tcp", to)
	return conn, time.Since(start), err
}

// keptConn is a connection that a reflect server keeps open.
type keptConn struct {
	connectResult
	conn    net.Conn
	replies *bufio.Reader
}

// openKept opens the long-lived connection. It returns nil and no error if the server closes the connection at every try, and so
// does not support reflector.KeepOpen.
func openKept(ctx context.Context, to string) (*keptConn, error) {
	for range keepTries {
		conn, took, err := dial(ctx, to, firstTimeout)
		if err != nil {
			return nil, err
		}
		k := &keptConn{connectResult: connectResult{took: took}, conn: conn, replies: bufio.NewReader(conn)}
		_ = conn.SetDeadline(time.Now().Add(firstTimeout))
		_, _ = io.WriteString(conn, reflector.KeepOpen) // if this fails, so do the reads below
		line, _ := k.replies.ReadSlice('\n')
		k.seen = reflector.ParseSource(string(line)).Addr()
		if _, err = k.replies.ReadSlice('\n'); err == nil { // the server's echo of KeepOpen
			_ = conn.SetDeadline(time.Time{})
			return k, nil
		}
		conn.Close()
		if failure, is := errors.AsType[net.Error](err); is && failure.Timeout() {
			return nil, err
		}
	}
	return nil, nil
}

// run exchanges requests and replies until the connection breaks or the context ends.
func (k *keptConn) run(ctx context.Context, replied func()) error {
	defer k.conn.Close()
	defer context.AfterFunc(ctx, func() { k.conn.Close() })()
	for {
		if _, err := io.WriteString(k.conn, reflector.KeepOpen); err != nil {
			return err
		}
		if _, err := k.replies.ReadSlice('\n'); errors.Is(err, io.EOF) {
			return errors.New("the server closed it")
		} else if err != nil {
			return err
		}
		replied()
		select {
		case <-ctx.Done():
		case <-time.After(interval):
		}
	}
}
