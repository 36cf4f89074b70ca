package kube

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"k8s.io/client-go/rest"
)

// The outage that makes the kernel forget a connection can also lose the first keepalive. The server imitates both.
func TestADeadWatchEndsAlthoughAKeepaliveIsLost(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root for TCP_REPAIR")
	}
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	accepted := make(chan *net.TCPConn, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		response := http.NewResponseController(w)
		flushErr := response.Flush()
		conn, _, err := response.Hijack()
		if err := errors.Join(flushErr, err); err != nil {
			panic(err)
		}
		accepted <- conn.(*net.TCPConn)
	}))
	defer server.Close()
	client, err := connect(&rest.Config{Host: server.URL}, "test", slog.New(slog.DiscardHandler))
	must(err)
	// With Go's default interval, the second keepalive comes after 18 s.
	ctx, cancel := context.WithTimeout(t.Context(), 16*time.Second)
	defer cancel()
	watch, err := client.core.Get().Stream(ctx)
	must(err)
	defer func() { _ = watch.Close() }()

	conn := <-accepted
	raw, err := conn.SyscallConn()
	must(err)
	must(raw.Control(func(fd uintptr) {
		// An unacknowledged response would be retransmitted, which postpones the client's keepalive.
		for unacknowledged := 1; unacknowledged > 0 && ctx.Err() == nil; time.Sleep(time.Millisecond) {
			unacknowledged, err = unix.IoctlGetInt(int(fd), unix.SIOCOUTQ)
			must(err)
		}
		dropAll := unix.SockFprog{Len: 1, Filter: &unix.SockFilter{Code: unix.BPF_RET}}
		must(unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &dropAll))
		must(unix.SetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_REPAIR, 1)) // Close then sends nothing
	}))
	time.Sleep(keepAlive.Idle + time.Second/2) // the outage
	must(conn.Close())
	if _, err := io.ReadAll(watch); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the watch ended with %v, want a reset", err)
	}
}
