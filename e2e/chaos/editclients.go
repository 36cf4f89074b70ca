package chaos

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// The clients of a run of edits or of leaks, and their server. The server begins a TCP connection with a line that has the client's
// address, and answers each datagram with such a line. It also sends a line for each byte that it gets, and for each wake.

const (
	clientsPort = 7100
	// clientPace is how often each line has a new connection, and how often a busy connection asks.
	clientPace = 300 * time.Millisecond
)

var bothProtocols = []string{"TCP", "UDP"}

// line is the traffic of one pod to one address, in one protocol.
type line struct {
	pod      int // in editedPods
	from     string
	port     uint16
	to       netip.Addr // IPv4, after DNAT
	dialled  netip.Addr
	protocol string
}

func (l line) String() string {
	return fmt.Sprintf("%s from %s to %s", l.protocol, l.from, l.dialled)
}

func linesOf(site Site) (all []line) {
	for pod := range editedPods {
		for _, dialled := range []netip.Addr{lab.PartnerService, lab.PartnerAddr, lab.PublicAddr, bankAddr, payAddr} {
			to := dialled
			if dialled == lab.PartnerService {
				to = lab.PartnerAddr
			}
			for _, inFamily := range site.inFamilies(dialled) {
				for _, protocol := range bothProtocols {
					all = append(all, line{pod, editedPods[pod].Name, clientsPort, to, inFamily, protocol})
				}
			}
		}
	}
	return all
}

// habit is what a call does after its first answer.
type habit string

const (
	hangsUp     habit = "a new connection"
	asksOnce    habit = "a new connection without retries" // like hangsUp, but UDP sends one datagram
	keepsAsking habit = "a busy connection"
	onlyReads   habit = "a waiting connection"
)

// call is one TCP connection or UDP flow.
type call struct {
	line
	habit  habit
	began  time.Time
	hangUp context.CancelFunc
	// routes are those that may have given the call its VIP. Only the judge of edits uses them.
	routes [editedRoutes]bool

	mu   sync.Mutex
	seen callState
}

type callState struct {
	local    string
	sources  []netip.Addr  // that the server has seen
	answered time.Time     // last
	pause    time.Duration // the longest wait for an answer
	err      error
}

func (c *call) state() callState {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.seen
}

func (c *call) String() string {
	return fmt.Sprintf("%s, %s (%s, begun at %s)", c.habit, c.line, c.state().local, clock(c.began))
}

func (c *call) note(change func(*callState)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(&c.seen)
}

// udpFlows counts out source ports. The kernel may choose a recent flow's port, whose conntrack entry has an older VIP.
var udpFlows atomic.Uint32

// talk returns when the call has ended. Port 0 stands for any.
func (c *call) talk(ctx context.Context, l *lab.Lab, port int) error {
	ns, err := l.Namespace(c.from)
	if err != nil {
		return err
	}
	dialer := net.Dialer{KeepAlive: -1, LocalAddr: &net.TCPAddr{Port: port}}
	if c.protocol == "UDP" {
		dialer.LocalAddr = &net.UDPAddr{Port: cmp.Or(port, 10000+int(udpFlows.Add(1)%10000))}
	}
	var conn net.Conn
	if err := ns.Do(func() (err error) {
		conn, err = dialer.DialContext(ctx, strings.ToLower(c.protocol), netip.AddrPortFrom(c.dialled, c.port).String())
		return err
	}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { _ = conn.Close() })
	c.note(func(s *callState) { s.local = conn.LocalAddr().String() })
	failed := make(chan error, 1) // a write may take the socket's error, and leave EOF to the read
	if c.protocol == "UDP" || c.habit == keepsAsking {
		go func() {
			for again := true; again; again = c.habit != asksOnce && reconcile.Pause(ctx, clientPace) {
				if _, err := conn.Write([]byte{'?'}); err != nil {
					failed <- err
					cancel()
					return
				}
			}
		}()
	}
	answers := bufio.NewReader(conn)
	for last := c.began; ; last = time.Now() {
		text, err := answers.ReadString('\n')
		if len(failed) > 0 {
			return <-failed
		}
		if err != nil {
			return err
		}
		source, err := netip.ParseAddrPort(strings.TrimSpace(text))
		if err != nil {
			return err
		}
		c.note(func(s *callState) {
			if c.habit != onlyReads {
				s.pause = max(s.pause, time.Since(last))
			}
			s.answered = time.Now()
			if !slices.Contains(s.sources, source.Addr()) {
				s.sources = append(s.sources, source.Addr())
			}
		})
		if c.habit == hangsUp || c.habit == asksOnce {
			return nil
		}
	}
}

// server answers at the partner's addresses.
type server struct {
	open sync.Map // its TCP connections
}

func (s *server) listen(ctx context.Context, at netip.AddrPort) error {
	tcp, err := net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = tcp.Close() })
	udp, err := net.ListenUDP("udp", net.UDPAddrFromAddrPort(at))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, func() { _ = udp.Close() })
	go func() {
		for conn, err := tcp.AcceptTCP(); err == nil; conn, err = tcp.AcceptTCP() {
			go s.answer(ctx, conn)
		}
	}()
	go func() {
		for buf := make([]byte, 1); ctx.Err() == nil; {
			if _, from, err := udp.ReadFromUDPAddrPort(buf); err == nil {
				_, _ = udp.WriteToUDPAddrPort(fmt.Appendln(nil, from), from)
			}
		}
	}()
	return nil
}

func (s *server) answer(ctx context.Context, conn *net.TCPConn) {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()
	s.open.Store(conn, true)
	defer s.open.Delete(conn)
	buf := make([]byte, 1)
	for err := conn.SetKeepAlive(false); err == nil; _, err = conn.Read(buf) {
		fmt.Fprintln(conn, conn.RemoteAddr())
	}
}

// wake sends on all connections.
func (s *server) wake() {
	for conn := range s.open.Range {
		fmt.Fprintln(conn.(net.Conn), conn.(net.Conn).RemoteAddr())
	}
}
