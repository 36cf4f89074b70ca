package e2e

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/lab"
)

// visit is a bystander in one of the labs. It plays both ends, and notes what they observe. It sends no datagram twice.
type visit struct {
	bystander
	lab      *lab.Lab
	patience time.Duration

	listener       *net.TCPListener
	client, server net.Conn
	peer           netip.AddrPort // the client, as a UDP server sees it

	notes    []string
	entryIDs []uint32 // of conntrack
	failed   bool
}

func (v *visit) note(format string, args ...any) {
	v.notes = append(v.notes, fmt.Sprintf(format, args...))
}

// detail notes what a route may change.
func (v *visit) detail(format string, args ...any) {
	if !v.steered {
		v.note(format, args...)
	}
}

func (v *visit) hasPort(port uint16) bool { return port == v.port || port == v.port+1 }

// established reports whether the connection must last until the end of the scene.
func (v *visit) established() bool { return !v.failed && !v.closed && !v.blocked && !v.steered }

// run takes steps until one returns an error.
func (v *visit) run(when string, steps ...func() error) {
	for _, step := range steps {
		switch err := step(); {
		case v.closed && errors.Is(err, unix.ECONNREFUSED):
			v.note("%s: refused", when)
			return
		case err != nil:
			v.note("%s: %v", when, err)
			v.failed = true
			return
		}
	}
	v.note("%s: no error", when)
}

func (v *visit) begin() {
	request := func() error { return v.send(v.client) }
	switch {
	case v.closed:
		v.run("at first", v.dial, request, func() error { return v.receive(v.client) })
	case v.blocked: // noteFwmarks tells whether the datagram has passed the node
		v.run("at first", v.listen, v.dial, request)
	default:
		v.run("at first", v.listen, v.dial, v.accept, v.ask, v.answer, v.ask, v.answer)
	}
}

// resume lets the server speak first, because a client's packet would restore a lost NAT mapping.
func (v *visit) resume(after string) {
	if v.established() {
		v.run("after "+after, v.answer, v.ask)
	}
}

func (v *visit) listen() error {
	at := netip.AddrPortFrom(v.inFamily(v.to.addr), v.port)
	return onHost(v.lab, v.to.host, func() (err error) {
		if v.network == "tcp" {
			v.listener, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(at))
			return err
		}
		server, err := (&net.ListenConfig{Control: v.setOptions}).ListenPacket(context.Background(), "udp", at.String())
		v.server, _ = server.(net.Conn)
		return err
	})
}

func (v *visit) dial() error {
	var source net.IP
	if v.from == lab.PartnerHost { // its other address admits only the VIPs
		source = v.inFamily(lab.PublicAddr).AsSlice()
	}
	dialer := net.Dialer{Timeout: v.patience, Control: v.setOptions, LocalAddr: &net.UDPAddr{IP: source, Port: int(v.port) + 1}}
	if v.network == "tcp" {
		dialer.LocalAddr = &net.TCPAddr{IP: source, Port: int(v.port) + 1}
	}
	return onHost(v.lab, v.from, func() (err error) {
		v.client, err = dialer.Dial(v.network, netip.AddrPortFrom(v.inFamily(cmp.Or(v.dialled, v.to.addr)), v.port).String())
		return err
	})
}

// setOptions sets a DSCP, and asks for the TTL and the DSCP of each datagram.
func (v *visit) setOptions(_, _ string, c syscall.RawConn) error {
	const af11 = 0x28
	level := unix.IPPROTO_IP
	options := map[int]int{unix.IP_TOS: af11, unix.IP_RECVTTL: 1, unix.IP_RECVTOS: 1}
	if v.v6 {
		level = unix.IPPROTO_IPV6
		options = map[int]int{unix.IPV6_TCLASS: af11, unix.IPV6_RECVHOPLIMIT: 1, unix.IPV6_RECVTCLASS: 1}
	}
	var errs []error
	err := c.Control(func(fd uintptr) {
		for option, value := range options {
			errs = append(errs, unix.SetsockoptInt(int(fd), level, option, value))
		}
	})
	return errors.Join(append(errs, err)...)
}

func (v *visit) accept() (err error) {
	if v.listener == nil {
		return nil
	}
	_ = v.listener.SetDeadline(time.Now().Add(v.patience))
	if v.server, err = v.listener.Accept(); err != nil {
		return err
	}
	return errors.Join(v.noteStream(v.client), v.noteStream(v.server))
}

func (v *visit) noteStream(end net.Conn) error {
	raw, err := end.(*net.TCPConn).SyscallConn()
	if err != nil {
		return err
	}
	var mss int
	errControl := raw.Control(func(fd uintptr) { mss, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG) })
	const aboveAnyClamp = 16 << 10 // on loopback, the MSS is half of the peer's largest window, which any further ACK can raise
	v.detail("%s is connected to %s, MSS %d", end.LocalAddr(), end.RemoteAddr(), min(mss, aboveAnyClamp))
	return errors.Join(errControl, err)
}

func (v *visit) ask() error    { return v.pass(v.client, v.server) }
func (v *visit) answer() error { return v.pass(v.server, v.client) }

func (v *visit) pass(from, to net.Conn) error {
	if err := v.send(from); err != nil {
		return err
	}
	return v.receive(to)
}

func (v *visit) message() []byte { return bytes.Repeat(fmt.Append(nil, v.port), v.size)[:v.size] }

func (v *visit) send(end net.Conn) (err error) {
	if udp, is := end.(*net.UDPConn); is && end == v.server {
		_, err = udp.WriteToUDPAddrPort(v.message(), v.peer)
	} else {
		_, err = end.Write(v.message())
	}
	return err
}

func (v *visit) receive(end net.Conn) error {
	_ = end.SetReadDeadline(time.Now().Add(v.patience))
	got := make([]byte, v.size)
	if udp, is := end.(*net.UDPConn); is {
		control := make([]byte, 128)
		_, length, flags, from, err := udp.ReadMsgUDPAddrPort(got, control)
		if err != nil {
			return err
		}
		if end == v.server {
			v.peer = from
		}
		headers, err := unix.ParseSocketControlMessage(control[:length])
		if err != nil || len(headers) != 2 {
			return errors.Join(err, errors.New("the datagram lacks its TTL or TOS"))
		}
		v.detail("%s receives from %s, flags %d, TTL %x, TOS %x", end.LocalAddr(), from, flags, headers[0].Data, headers[1].Data)
	} else if _, err := io.ReadFull(end, got); err != nil {
		return err
	}
	if !bytes.Equal(got, v.message()) {
		return errors.New("the message has changed")
	}
	return nil
}

// close leaves no socket in TIME_WAIT, because a later scene needs the ports.
func (v *visit) close() {
	for _, end := range []net.Conn{v.client, v.server} {
		if tcp, is := end.(*net.TCPConn); is {
			_ = tcp.SetLinger(0)
		}
		if end != nil {
			_ = end.Close()
		}
	}
	if v.listener != nil {
		_ = v.listener.Close()
	}
}
