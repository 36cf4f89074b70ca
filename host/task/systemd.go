package task

import (
	"log/slog"
	"net"
	"os"
	"time"
)

// NotifyWithin is the time after which a daemon calls NotifyReady even though it is not ready. Otherwise it would hold up a
// boot or a package upgrade, and systemd would kill it after 90 seconds, again and again.
const NotifyWithin = 30 * time.Second

// NotifyReady tells systemd that a service of Type=notify has started (sd_notify(3)). Without systemd, or
// a second time, it has no effect.
func NotifyReady(log *slog.Logger) {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return
	}
	conn, err := net.Dial("unixgram", socket)
	if err == nil {
		defer conn.Close()
		_ = conn.SetWriteDeadline(time.Now().Add(5 * time.Second)) // cannot fail on a Unix socket
		_, err = conn.Write([]byte("READY=1"))
	}
	if err != nil {
		log.Warn("cannot tell systemd that the service is ready", "error", err)
	}
}
