package reflector

import (
	"context"
	"io"
	"net"
	"time"
)

// KeepOpen is the line by which a client asks the server to keep a TCP connection open. Without it, the server only tells the
// client its source address, and closes the connection. The server echoes the line, and the client may then repeat it. A client
// sends the first one as soon as it has connected.
const KeepOpen = "keep\n"

const (
	// firstKeepTimeout is how long the server waits for the first KeepOpen. It is short, because a client such as nc waits for
	// the close.
	firstKeepTimeout = 250 * time.Millisecond
	// nextKeepTimeout is longer than any outage that a connection is expected to survive.
	nextKeepTimeout = 5 * time.Minute
	// maxOpenConns limits the open connections. Further clients only get their address.
	maxOpenConns = 1000
)

// serveKeepOpen answers the client's requests to keep the connection, and closes it when they end.
func serveKeepOpen(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	request := make([]byte, len(KeepOpen))
	for timeout := firstKeepTimeout; ; timeout = nextKeepTimeout {
		_ = conn.SetDeadline(time.Now().Add(timeout))
		if _, err := io.ReadFull(conn, request); err != nil || string(request) != KeepOpen {
			return
		}
		if _, err := conn.Write(request); err != nil {
			return
		}
	}
}
