package conversation

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"

	"golang.org/x/sys/unix"
)

// Host runs a function in a network namespace.
type Host interface {
	Do(func() error) error
}

// Port is where servers listen. Conversations take turns: each listens only until its own client has arrived.
type Port struct {
	Host     Host
	Addr     netip.AddrPort
	tcp, udp sync.Mutex
}

// Path is a way from a client to a server.
type Path struct {
	Client Host
	// From is the client's address.
	From netip.Addr
	// Dial is the address that the client connects to: the server's, a VIP or a proxy.
	Dial   netip.AddrPort
	Server *Port
	// Proxied paths carry only TCP. The client uses neither a fixed source port nor TCP Fast Open on them.
	Proxied bool
	// Handshake asks a proxy for the server. It may be nil.
	Handshake func(io.ReadWriter) error
	// MTU is the smallest on the path. A larger datagram may fail with EMSGSIZE, and is then sent again.
	MTU int
	// Doubles is true if each datagram of a Midpoint may arrive twice.
	Doubles bool
}

// session is one run of a conversation.
type session struct {
	*watchdog
	Conversation
	path    Path
	change  Change
	ends    [2]*socket
	doubles [][]byte // the datagrams that may arrive once more
	step    int      // from 1
	facts   []Fact
}

// Run runs a conversation, and returns what both ends observed.
func Run(c Conversation, p Path, clock *Clock, change Change) Transcript {
	s := &session{watchdog: &watchdog{clock: clock}, Conversation: c, path: p, change: change}
	defer s.hangUp()
	for i, step := range c.Steps {
		s.step = i + 1
		s.progress()
		if err := step.run(s); err != nil {
			for _, end := range s.ends {
				if end != nil {
					_ = end.finish(true) // or it would go on retransmitting
				}
			}
			return append(s.facts, Fact{Step: s.step, Kind: Failure, Value: err.Error()})
		}
	}
	return s.facts
}

func (s *session) hangUp() {
	s.ends[Client].close()
	s.ends[Server].close()
}

// note records an observation, once in each step.
func (s *session) note(who Side, kind Kind, value any) {
	if f := (Fact{s.step, who, kind, fmt.Sprint(value)}); !slices.Contains(s.facts, f) {
		s.facts = append(s.facts, f)
	}
}

// takeTurn reserves the server's port. The time in the queue does not count as a hang.
func (s *session) takeTurn() (release func()) {
	turn := &s.path.Server.tcp
	if s.UDP {
		turn = &s.path.Server.udp
	}
	turn.Lock()
	s.progress()
	return turn.Unlock
}

// bind returns a new socket of one side.
func (s *session) bind(side Side) (*socket, error) {
	host, at := s.path.Server.Host, s.path.Server.Addr
	if side == Client {
		host, at = s.path.Client, netip.AddrPortFrom(s.path.From, s.SourcePort)
		if s.path.Proxied {
			at = netip.AddrPortFrom(s.path.From, 0)
		}
	}
	family, kind, fd := unix.AF_INET, unix.SOCK_STREAM, 0
	if at.Addr().Is6() {
		family = unix.AF_INET6
	}
	if s.UDP {
		kind = unix.SOCK_DGRAM
	}
	err := host.Do(func() (err error) {
		fd, err = unix.Socket(family, kind|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("%s: make a socket: %w", side, err)
	}
	end, err := newSocket(fd, at.Addr().Is6(), s.watchdog)
	if err == nil && at.Port() != 0 { // with this option the kernel could give two UDP sockets one ephemeral port
		err = end.set(unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
	}
	if err = errors.Join(err, s.configure(end), unix.Bind(fd, sockaddr(at))); err != nil {
		end.close()
		return nil, fmt.Errorf("%s: bind to %s: %w", side, at, err)
	}
	return end, nil
}

func (s *session) configure(end *socket) error {
	if s.UDP {
		return errors.Join(end.setIP(unix.IP_RECVTOS, unix.IPV6_RECVTCLASS, 1), end.setIP(unix.IP_RECVTTL, unix.IPV6_RECVHOPLIMIT, 1))
	}
	errs := []error{
		end.set(unix.IPPROTO_TCP, unix.TCP_NODELAY, 1),
		end.set(unix.SOL_SOCKET, unix.SO_OOBINLINE, 1),
		end.set(unix.IPPROTO_TCP, unix.TCP_MAXSEG, s.MSS),
	}
	if s.SmallWindow {
		errs = append(errs, end.set(unix.SOL_SOCKET, unix.SO_RCVBUF, 64<<10))
	}
	return errors.Join(errs...)
}

// Each side sends the same pattern over and over. Its period is a prime, so no lost or repeated block goes unnoticed.
const (
	period       = 1_000_003
	largestPiece = 256 << 10
)

var pattern = sync.OnceValue(func() []byte {
	b := make([]byte, period)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return append(b, b[:largestPiece]...)
})

// piece returns n bytes of what a side sends, from a position. Conversations and sides start at different places.
func (s *session) piece(from Side, position int64, n int) []byte {
	start := (int64(s.Seed%period)*7919 + int64(from)*period/2 + position) % period
	return pattern()[start:][:n]
}

// outcome names the result of a system call as an application sees it.
func outcome(err error) string {
	var errno unix.Errno
	switch {
	case err == nil:
		return "success"
	case errors.As(err, &errno):
		return unix.ErrnoName(errno)
	}
	return err.Error()
}

// observe records the result of a call that may lawfully fail. Only a hang ends the conversation.
func (s *session) observe(who Side, kind Kind, err error) error {
	if errors.Is(err, errHangs) {
		return fmt.Errorf("%s: %s: %w", who, kind, err)
	}
	s.note(who, kind, outcome(err))
	return nil
}
