package conversation

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"
)

// Begin starts a UDP flow with its first datagram, after it has closed the previous sockets.
type Begin struct{ Bytes int }

func (b Begin) run(s *session) (err error) {
	s.hangUp()
	defer s.takeTurn()()
	if s.ends[Server], err = s.bind(Server); err != nil {
		return err
	}
	if err := s.dialUDP(); err != nil {
		return err
	}
	peer, err := s.datagram(Client, b.Bytes)
	if err != nil {
		s.hangUp() // before the next conversation's turn
		return err
	}
	s.note(Server, Source, addrOf(peer))
	return unix.Connect(s.ends[Server].fd, peer)
}

func (s *session) dialUDP() (err error) {
	if s.ends[Client], err = s.bind(Client); err != nil {
		return err
	}
	return unix.Connect(s.ends[Client].fd, sockaddr(s.path.Dial))
}

// SetTOS sets the DSCP and ECN bits of the datagrams that one side sends from now on.
type SetTOS struct {
	Who Side
	TOS int
}

func (t SetTOS) run(s *session) error {
	return s.ends[t.Who].setIP(unix.IP_TOS, unix.IPV6_TCLASS, t.TOS)
}

// Burst sends several datagrams with one system call (UDP_SEGMENT), as QUIC does. They must arrive in order.
type Burst struct {
	From         Side
	Count, Bytes int
}

func (b Burst) run(s *session) error {
	from := s.ends[b.From]
	if err := from.set(unix.IPPROTO_UDP, unix.UDP_SEGMENT, b.Bytes); err != nil {
		return err
	}
	if err := unix.Send(from.fd, s.piece(b.From, from.sent, b.Count*b.Bytes), 0); err != nil {
		return fmt.Errorf("%s: send: %s", b.From, outcome(err))
	}
	for i := range b.Count {
		if _, err := s.arrival(b.From, b.Bytes); err != nil {
			return fmt.Errorf("datagram %d: %w", i+1, err)
		}
	}
	return from.set(unix.IPPROTO_UDP, unix.UDP_SEGMENT, 0)
}

// datagram sends one datagram, waits for it at the other end, and returns the sender's address as seen there.
func (s *session) datagram(from Side, size int) (unix.Sockaddr, error) {
	end, headers := s.ends[from], 28
	if end.v6 {
		headers = 48
	}
	for tooBig := 0; ; tooBig++ {
		if err := unix.Send(end.fd, s.piece(from, end.sent, size), 0); err != nil {
			return nil, fmt.Errorf("%s: send %d bytes: %s", from, size, outcome(err))
		}
		peer, err := s.arrival(from, size)
		// Path MTU discovery loses one datagram at each narrower link. The kernel fragments the next.
		const mostLinks = 3
		if !errors.Is(err, unix.EMSGSIZE) || size+headers <= s.path.MTU || tooBig == mostLinks {
			return peer, err
		}
	}
}

// arrival waits for the next datagram of a side, or for an ICMP error at that side.
func (s *session) arrival(from Side, size int) (peer unix.Sockaddr, err error) {
	to, buf, control := from.other(), make([]byte, max(size, midpointBytes)+1), make([]byte, 128)
	var n, controlLen int
	err = s.poll(func() (_ bool, err error) {
		n, controlLen, _, peer, err = unix.Recvmsg(s.ends[to].fd, buf, control, 0)
		if errors.Is(err, unix.EAGAIN) {
			return false, s.ends[from].pending()
		}
		return err != nil || !s.isDouble(buf[:n]), err
	})
	if err != nil {
		return nil, fmt.Errorf("datagram of %d bytes from the %s: %w", size, from, err)
	}
	if !bytes.Equal(buf[:n], s.piece(from, s.ends[from].sent, size)) {
		return nil, fmt.Errorf("%s: received %d bytes that are not the next datagram, of %d bytes", to, n, size)
	}
	s.ends[from].sent += int64(size)
	if _, changing := s.Steps[s.step-1].(Midpoint); changing && s.path.Doubles {
		s.doubles = append(s.doubles, buf[:n])
	}
	messages, err := unix.ParseSocketControlMessage(control[:controlLen])
	for _, m := range messages {
		value := uint32(m.Data[0])
		if len(m.Data) == 4 {
			value = binary.NativeEndian.Uint32(m.Data)
		}
		if m.Header.Type == unix.IP_TOS || m.Header.Type == unix.IPV6_TCLASS {
			s.note(to, TOS, fmt.Sprintf("%#02x", value))
		} else {
			s.note(to, TTL, value)
		}
	}
	return peer, err
}

// isDouble excuses one repetition of a datagram.
func (s *session) isDouble(datagram []byte) bool {
	before := len(s.doubles)
	s.doubles = slices.DeleteFunc(s.doubles, func(d []byte) bool { return bytes.Equal(d, datagram) })
	return len(s.doubles) < before
}
