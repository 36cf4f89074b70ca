package reflector

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"time"
)

// ParseSource parses the ADDRESS:PORT line that a Server sends. It returns the zero AddrPort for any other line.
func ParseSource(line string) netip.AddrPort {
	at, _ := netip.ParseAddrPort(strings.TrimSpace(line))
	return netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
}

// rejectWindow is the time within which a close counts as the server rejecting the client. A later close is taken for the
// server's idle timeout.
const rejectWindow = 2 * time.Second

// ReadSource reads the source address that a Server sends on a new TCP connection, and sends nothing. For any other kind of
// server it returns the zero Addr. An error means that the server closed the connection at once, as one does that has blocked
// the source.
func ReadSource(conn net.Conn, wait time.Duration) (netip.Addr, error) {
	start := time.Now()
	_ = conn.SetReadDeadline(start.Add(wait)) // if this fails, so does the read
	reader := bufio.NewReader(conn)
	line, err := reader.ReadSlice('\n')
	said := string(line)
	if seen := ParseSource(said); seen.IsValid() {
		return seen.Addr(), nil
	}
	// This is another kind of server. Read on, to see whether it closes the connection within rejectWindow.
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		_ = conn.SetReadDeadline(start.Add(min(wait, rejectWindow)))
		_, err = io.Copy(io.Discard, reader)
	}
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded) || time.Since(start) > rejectWindow:
		return netip.Addr{}, nil
	case said == "":
		return netip.Addr{}, errors.New("the server closed the connection at once")
	}
	return netip.Addr{}, fmt.Errorf("the server closed the connection at once, after it sent %.120q", said)
}
