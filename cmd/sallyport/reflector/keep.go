package reflector

import (
	"context"
	"io"
	"net"
	"time"
)

// Keep is the line by which a client asks the server to keep a TCP connection open. The server echoes it, and the client may
// then repeat it. A client sends the first one as soon as it has connected.
const Keep = "keep\n"

const (
	// firstKeepTimeout is how long the server waits for the first Keep. It is short, because a client such as nc waits for
	// the close.
	firstKeepTimeout = 250 * time.Millisecond
	// nextKeepTimeout is longer than any outage that a connection is expected to survive.
	nextKeepTimeout = 5 * time.Minute
	// mostOpen limits the open connections. Further clients only get their address.
	mostOpen = 1000
)

// keep answers the client's requests to keep the connection, and closes it when they end.
func keep(ctx context.Context, conn net.Conn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	request := make([]byte, len(Keep))
	for timeout := firstKeepTimeout; ; timeout = nextKeepTimeout {
		_ = conn.SetDeadline(time.Now().Add(timeout))
		if _, err := io.ReadFull(conn, request); err != nil || string(request) != Keep {
			return
		}
		if _, err := conn.Write(request); err != nil {
			return
		}
	}
}
