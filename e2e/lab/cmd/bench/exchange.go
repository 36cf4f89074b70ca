package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/netns"
)

// pair is a pod and a server at the partner's host. One thread is both, and whoever sends carries the packet to the
// other end's queue. The thread's CPU time is therefore that of all kernels on the way.
type pair struct {
	*world
	from                      *netns.NS
	to                        netip.AddrPort
	listener, asker, answerer int
	stream                    *exchange // the connection of bulk
}

func (w *world) pair(pod string, to netip.AddrPort) (*pair, error) {
	from, err := w.Namespace(pod)
	if err != nil {
		return nil, err
	}
	return w.pairFrom(from, to)
}

func (w *world) pairFrom(from *netns.NS, to netip.AddrPort) (*pair, error) {
	at, err := w.Namespace(lab.PartnerHost)
	if err != nil {
		return nil, err
	}
	p := &pair{world: w, from: from, to: to}
	var errs [3]error
	p.listener, errs[0] = p.socket(at, unix.SOCK_STREAM)
	p.answerer, errs[1] = p.socket(at, unix.SOCK_DGRAM)
	p.asker, errs[2] = p.socket(from, unix.SOCK_DGRAM)
	_, addr := sockaddr(to)
	err = errors.Join(errors.Join(errs[:]...), unix.Bind(p.listener, addr), unix.Listen(p.listener, 8), unix.Bind(p.answerer, addr), unix.Connect(p.asker, addr))
	if err != nil {
		p.close()
		return nil, fmt.Errorf("open sockets from %s to %s: %w", from.Name, to, err)
	}
	return p, nil
}

func (p *pair) close() {
	for _, fd := range []int{p.listener, p.asker, p.answerer} {
		_ = unix.Close(fd)
	}
	if p.stream != nil {
		_, _ = unix.Close(p.stream.client), unix.Close(p.stream.server)
	}
}

func (p *pair) socket(in *netns.NS, kind int) (int, error) {
	family, _ := sockaddr(p.to)
	fd := -1
	err := in.Do(func() (err error) {
		fd, err = unix.Socket(family, kind|unix.SOCK_CLOEXEC, 0)
		return err
	})
	late := unix.NsecToTimeval(int64(patience))
	err = cmp.Or(err, unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &late), unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_SNDTIMEO, &late))
	if kind == unix.SOCK_STREAM { // BBR would send from timers
		err = cmp.Or(err, unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION, cubic), unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1))
	}
	return fd, err
}

// again repeats a system call that the runtime's signals have interrupted.
func again(call func() error) (err error) {
	for err = call(); errors.Is(err, unix.EINTR) || errors.Is(err, unix.EALREADY); err = call() {
	}
	return err
}

var scratch = make([]byte, 1<<16)

// say writes messages of the given sizes at one end, and reads them at the other.
func say(from, to int, sizes ...int) error {
	left := 0
	for _, size := range sizes {
		if _, err := unix.Write(from, scratch[:size]); err != nil {
			return err
		}
		left += size
	}
	for left > 0 {
		var n int
		if err := again(func() (err error) { n, err = unix.Read(to, scratch); return err }); err != nil || n == 0 {
			return cmp.Or(err, io.ErrUnexpectedEOF)
		}
		left -= n
	}
	return nil
}

// datagram sends one datagram there and back, and returns the CPU time.
func (p *pair) datagram() (float64, error) {
	began := threadTime()
	var from unix.Sockaddr
	_, err := unix.Write(p.asker, scratch[:64])
	if err == nil {
		err = again(func() (err error) { _, from, err = unix.Recvfrom(p.answerer, scratch, 0); return err })
	}
	if err == nil {
		err = unix.Sendto(p.answerer, scratch[:64], 0, from)
	}
	if err == nil {
		err = again(func() error { _, err := unix.Read(p.asker, scratch); return err })
	}
	return threadTime() - began, err
}

// exchange is one connection with the writes of TLS 1.3 and one request, about 4 KB each way.
type exchange struct {
	*pair
	client, server int
	done           int     // flights
	used           float64 // CPU time
}

func (e *exchange) connect() error {
	_, addr := sockaddr(e.to)
	if err := again(func() error { return unix.Connect(e.client, addr) }); err != nil && !errors.Is(err, unix.EISCONN) {
		return err
	}
	return again(func() (err error) { e.server, _, err = unix.Accept4(e.listener, unix.SOCK_CLOEXEC); return err })
}

// handshake opens a connection and resets it, and returns the CPU time.
func (p *pair) handshake() (float64, error) {
	one, err := p.exchanges(1)
	if err != nil {
		return 0, err
	}
	e, began := one[0], threadTime()
	err = cmp.Or(unix.SetsockoptLinger(e.client, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}), e.connect())
	if err == nil {
		err = errors.Join(unix.Close(e.client), unix.Close(e.server))
	}
	return threadTime() - began, err
}

// bulk sends as much as TCP makes one packet of, on a connection that lasts, and returns the CPU time.
func (p *pair) bulk() (float64, error) {
	if p.stream == nil {
		one, err := p.exchanges(1)
		if err == nil {
			err = one[0].connect()
		}
		if err != nil {
			return 0, err
		}
		p.stream = one[0]
	}
	began := threadTime()
	err := say(p.stream.client, p.stream.server, pathLarge)
	return threadTime() - began, err
}

// flights are the parts of an exchange, between which a round trip passes.
var flights = []func(*exchange) error{
	func(e *exchange) error {
		if err := e.connect(); err != nil {
			return err
		}
		return say(e.client, e.server, 1500) // ClientHello
	},
	func(e *exchange) error { // certificate, Finished and the request, session tickets
		return cmp.Or(say(e.server, e.client, 3000), say(e.client, e.server, 80, 120, 2400), say(e.server, e.client, 300))
	},
	func(e *exchange) error { return say(e.server, e.client, 800) },
	func(e *exchange) error { return cmp.Or(say(e.client, e.server, 24), unix.Close(e.client)) }, // close_notify
	func(e *exchange) error { return unix.Close(e.server) },
}

// exchanges returns connections that have not begun.
func (p *pair) exchanges(n int) ([]*exchange, error) {
	all := make([]*exchange, n)
	for i := range all {
		fd, err := p.socket(p.from, unix.SOCK_STREAM)
		if err != nil {
			return nil, err
		}
		all[i] = &exchange{pair: p, client: fd}
	}
	return all, nil
}

// next sends the next flight.
func (e *exchange) next() error {
	began := threadTime()
	err := flights[e.done](e)
	e.used += threadTime() - began
	if e.done++; err != nil {
		return fmt.Errorf("flight %d to %s: %w", e.done, e.to, err)
	}
	return nil
}

// https carries one whole exchange, and returns the CPU time.
func (p *pair) https() (float64, error) {
	one, err := p.exchanges(1)
	if err != nil {
		return 0, err
	}
	for err == nil && one[0].done < len(flights) {
		err = one[0].next()
	}
	return one[0].used, err
}

const (
	atOnce     = 20 * turnsPerTrial // connections in step
	perSecond  = 50
	digestTime = 150 * time.Millisecond // for the processes to replicate a flight
)

// inStep carries the exchanges of this lab and of its baseline flight by flight. The processes are paused during a flight,
// so they find its events in one batch, as at several thousand connections per second.
func (p *pair) inStep(ctx context.Context, all [2][]*exchange) error {
	for range flights {
		left := all
		err := p.takeTurns(ctx, func(path int) error {
			n := len(all[path]) / turnsPerTrial
			for _, e := range left[path][:n] {
				if err := e.next(); err != nil {
					return err
				}
			}
			left[path] = left[path][n:]
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// paced begins perSecond exchanges in one second. The round trip is a little longer than the time between two
// exchanges, so that the flights of different exchanges do not coincide.
func (p *pair) paced(all []*exchange) error {
	const between = time.Second / perSecond
	step, began := between/time.Duration(len(flights)), time.Now()
	for slot := range (perSecond + len(flights)) * len(flights) {
		flight := slot % len(flights)
		time.Sleep(time.Until(began.Add(time.Duration(slot) * step)))
		if i := slot/len(flights) - flight; 0 <= i && i < len(all) {
			if err := all[i].next(); err != nil {
				return err
			}
		}
	}
	time.Sleep(digestTime)
	return nil
}

// atHighRate is a trial of the CPU time of one exchange, in all kernels and all of Sallyport's processes. It subtracts
// what the processes use in the same procedure without any exchange.
func atHighRate(ctx context.Context, pairs [2]*pair) (times [2]trials, err error) {
	var all [2][]*exchange
	for i, p := range pairs {
		if all[i], err = p.exchanges(atOnce); err != nil {
			return times, err
		}
	}
	own := pairs[0]
	used := func() (sum float64) {
		for _, program := range own.programs() {
			sum += processTime(program.Pid)
		}
		return sum
	}
	first := used()
	err = own.inStep(ctx, [2][]*exchange{})
	second := used()
	err = errors.Join(err, own.inStep(ctx, all))
	for i, sum := range [2]float64{used() - second - (second - first), 0} {
		for _, e := range all[i] {
			sum += e.used
		}
		times[i] = trials{sum / atOnce}
	}
	return times, err
}
