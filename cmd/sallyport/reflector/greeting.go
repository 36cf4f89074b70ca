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

// Source parses a server's answer. It returns the zero AddrPort for any other line.
func Source(line string) netip.AddrPort {
	at, _ := netip.ParseAddrPort(strings.TrimSpace(line))
	return netip.AddrPortFrom(at.Addr().Unmap(), at.Port())
}

// atOnce is how soon a server closes a connection that it turns away. Idle connections last longer.
const atOnce = 2 * time.Second

// Greeting waits for the source address on a new TCP connection, and sends nothing. Another server than Server gives
// the zero Addr. The error says that it closed the connection at once, as a server does that has blocked the source.
func Greeting(conn net.Conn, wait time.Duration) (netip.Addr, error) {
	start := time.Now()
	_ = conn.SetReadDeadline(start.Add(wait)) // the read fails too
	from := bufio.NewReader(conn)
	line, err := from.ReadSlice('\n')
	said := string(line)
	if seen := Source(said); seen.IsValid() {
		return seen.Addr(), nil
	}
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		_ = conn.SetReadDeadline(start.Add(min(wait, atOnce)))
		_, err = io.Copy(io.Discard, from)
	}
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded) || time.Since(start) > atOnce:
		return netip.Addr{}, nil
	case said == "":
		return netip.Addr{}, errors.New("the server closed the connection at once")
	}
	return netip.Addr{}, fmt.Errorf("the server closed the connection at once, after it sent %.120q", said)
}
