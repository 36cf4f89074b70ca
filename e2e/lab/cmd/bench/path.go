package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/netns"
)

const (
	pathExchanges = 500
	pathConnects  = 50
	pathLarge     = 60_000 // bytes that TCP makes one packet of
	// warmUpTrials are not counted. During them, the programs move the flows to the fast path.
	warmUpTrials = 2
	// pathPort is a pair of sockets of this program at the partner's.
	pathPort = 9011
)

// byHand is the design's packet path with no program, between what the throughput's
// ways compare: what it costs more is ours, what it costs itself is the design's.
var byHand = way{name: "by-hand", title: "the design's path made by hand", suffix: "d", make: func(w *world) error {
	_, err := w.MakeByHand(1, pod(1), pod(2), pod(3))
	return err
}}

// called has a partner call a pod. The columns are the same from the caller's end.
var called = way{name: "callback", title: "sallyport, a partner calls a pod", suffix: "k", make: func(w *world) error {
	spec := w.routeToPartner() + fmt.Sprintf("callbacks: [{from: [%s/32], ports: [{port: %d}, {port: %[2]d, protocol: UDP}]}]", w.partner(), pathPort)
	if err := w.Manifests.WriteRoute("payments", spec); err != nil {
		return err
	}
	return w.start()
}}

// thirty VIPs are as many as there can be. The one that is measured comes last in whatever order there is.
func thirty() lab.Options {
	var o lab.Options
	for i := range 30 {
		o.VIPs = append(o.VIPs, netip.AddrFrom4([4]byte{192, 0, 2, byte(140 - i)}))
	}
	return o
}

func ofThirty(w *world) error {
	var errs []error
	for i, vip := range w.Options.VIPs {
		if i > 0 { // the first has its route
			errs = append(errs, w.Manifests.WriteRoute(fmt.Sprintf("other-%d", i), route(vip, netip.AddrFrom4([4]byte{198, 51, 100, byte(i)}))))
		}
	}
	return errors.Join(append(errs, w.start())...)
}

var manyVIPs = way{name: "vips", title: "sallyport, 30 VIPs", suffix: "w", options: thirty(), make: ofThirty}

// stretch is both ends of a path, in one thread: whoever sends carries the packet all
// the way to the other end's queue, through every namespace, before the call returns.
type stretch struct {
	*world
	// Who speaks first sends from asker, who answers has answerer and listener.
	asker, answerer, listener int
	stream, sink              int // the ends of a connection of TCP
	from                      *netns.NS
	to                        netip.AddrPort

	turnTimes
}

// turnTimes has the median of each turn, in seconds.
type turnTimes struct{ there, back, both, large, connect trials }

// path measures what a packet costs, and then what a whole connection costs.
func (b *bench) path(ctx context.Context) (string, error) {
	packets, err := b.packetCosts(ctx)
	if err != nil {
		return "", err
	}
	connections, err := b.connectionCosts(ctx)
	return packets + connections, err
}

// packetCost is a row of the table of packets.
type packetCost struct{ there, back, both, large, connect compared }

func (c *packetCost) add(own, base turnTimes) {
	c.there.add(own.there, base.there)
	c.back.add(own.back, base.back)
	c.both.add(own.both, base.both)
	c.large.add(own.large, base.large)
	c.connect.add(own.connect, base.connect)
}

// packetCosts measures the time of one send, which holds all that the
// kernel does with the packet and nothing that other work on the machine does.
func (b *bench) packetCosts(ctx context.Context) (string, error) {
	all := append(slices.Insert(b.ways(), 2, byHand), called, manyVIPs)
	measured := slices.DeleteFunc(slices.Clone(all), func(v way) bool { return !b.wants(v.name) || v.name == v.base() })
	if len(measured) == 0 || slices.Contains(b.skipped, "packets") {
		return "", nil
	}
	results := map[string]*packetCost{}
	for _, v := range measured {
		results[v.name] = &packetCost{}
		results[v.base()] = &packetCost{}
	}
	err := oneLabAtATime(len(measured), b.trials, func(i, share int) error {
		v := measured[i]
		own, base, err := b.sendPackets(ctx, v, share)
		results[v.name].add(own, base)
		results[v.base()].add(base, turnTimes{})
		return err
	})
	if err != nil {
		return "", err
	}
	return pathText(all, results), nil
}

// stretch builds a way's lab, and opens its sockets.
func (b *bench) stretch(v way) (*stretch, error) {
	progress("path: making %s", v.title)
	v.options.GatewayArgs = append([]string{"--timing", "wan"}, v.options.GatewayArgs...) // a busy machine moves no VIP
	w, err := b.up(v.suffix, v.options)
	if err != nil {
		return nil, err
	}
	w.own = v.own
	s := &stretch{world: w, asker: -1, answerer: -1, listener: -1, stream: -1, sink: -1}
	if err = errors.Join(v.make(w), w.asSeparateHosts()); err == nil {
		err = s.open(v.name == called.name)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w\n%s", v.title, err, w.LogTails(10)), s.close())
	}
	return s, nil
}

// sendPackets builds the labs of a way and of its baseline, measures them in turns, and removes them.
func (b *bench) sendPackets(ctx context.Context, v way, share int) (own, base turnTimes, err error) {
	var paths [2]*stretch
	for i, v := range []way{v, b.way(v.base())} {
		if paths[i], err = b.stretch(v); err != nil {
			return own, base, err
		}
		defer func() { err = errors.Join(err, paths[i].close()) }()
	}
	for n := range warmUpTrials + share {
		if n == warmUpTrials {
			paths[0].turnTimes = turnTimes{}
			paths[1].turnTimes = turnTimes{}
		}
		for _, turn := range []func(int) error{
			func(i int) error { return paths[i].round(turnOfPackets) },
			func(i int) error { return paths[i].connections(turnOfHandshakes) },
		} {
			if err := paths[0].takeTurns(ctx, turn); err != nil {
				return own, base, fmt.Errorf("%s: %w\n%s", v.title, err, paths[0].LogTails(10))
			}
		}
	}
	own = paths[0].turnTimes
	base = paths[1].turnTimes
	progress("path: datagrams %s, connections %s", own.both.against(base.both).inRange(), own.connect.against(base.connect).inRange())
	return own, base, nil
}

func (b *bench) way(name string) way {
	return b.ways()[slices.IndexFunc(b.ways(), func(v way) bool { return v.name == name })]
}

// open the sockets, of a pod and of the partner.
func (s *stretch) open(calls bool) error {
	from := pod(2)
	if len(s.programs()) > 0 {
		holder, err := s.holder()
		if err != nil {
			return err
		}
		from = s.client(holder)
	}
	answers, at := lab.PartnerHost, s.partnerPort(pathPort)
	s.to = at
	if calls {
		p, err := s.Pod(from)
		if err != nil {
			return err
		}
		from, answers = answers, from
		s.to, at = netip.AddrPortFrom(s.Options.VIPs[0], pathPort), netip.AddrPortFrom(p.Addr, pathPort)
		err = s.Manifests.WriteService("hooks", "payments", []netip.Addr{p.Addr},
			lab.Called{Name: "tcp", Protocol: "TCP", Port: pathPort, Target: pathPort}, lab.Called{Name: "udp", Protocol: "UDP", Port: pathPort, Target: pathPort})
		if err != nil {
			return err
		}
	}
	family, there := sockaddr(s.to)
	_, here := sockaddr(at)
	late := unix.NsecToTimeval(int64(time.Second))
	socket := func(in string, kind int, use func(fd int) error) (fd int, err error) {
		ns, err := s.Namespace(in)
		if err != nil {
			return -1, err
		}
		err = ns.Do(func() error {
			if fd, err = unix.Socket(family, kind|unix.SOCK_CLOEXEC, 0); err != nil {
				return err
			}
			return errors.Join(unix.SetsockoptTimeval(fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &late), use(fd))
		})
		if err != nil && fd >= 0 {
			unix.Close(fd)
			fd = -1
		}
		return fd, err
	}
	var errs [4]error
	s.answerer, errs[0] = socket(answers, unix.SOCK_DGRAM, func(fd int) error { return unix.Bind(fd, here) })
	s.listener, errs[1] = socket(answers, unix.SOCK_STREAM, func(fd int) error {
		return errors.Join(unix.Bind(fd, here), unix.Listen(fd, 8))
	})
	s.asker, errs[2] = socket(from, unix.SOCK_DGRAM, func(fd int) error { return unix.Connect(fd, there) })
	errs[3] = lab.Await(patience, func() (err error) { // the gateways may not know the Service yet
		s.stream, err = socket(from, unix.SOCK_STREAM, func(fd int) error { return unix.Connect(fd, there) })
		return err
	})
	err := errors.Join(errs[:]...)
	if err == nil {
		s.sink, _, err = unix.Accept4(s.listener, unix.SOCK_CLOEXEC)
	}
	if err == nil {
		err = unix.SetsockoptTimeval(s.sink, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &late)
	}
	if err != nil {
		return fmt.Errorf("open sockets in %s and %s: %w", from, answers, err)
	}
	s.from, err = s.Namespace(from)
	return err
}

func (s *stretch) close() error {
	for _, fd := range []int{s.asker, s.answerer, s.stream, s.sink, s.listener} {
		if fd >= 0 {
			unix.Close(fd)
		}
	}
	return s.Close()
}

// round takes the median of n datagrams to and fro, and of large packets.
func (s *stretch) round(n int) error {
	var there, back trials
	message := make([]byte, 64)
	for range n {
		began := time.Now()
		_, err := unix.Write(s.asker, message)
		there.add(time.Since(began))
		if err != nil {
			return fmt.Errorf("send: %w", err)
		}
		_, from, err := unix.Recvfrom(s.answerer, message, 0)
		if err != nil {
			return fmt.Errorf("receive: %w", err)
		}
		began = time.Now()
		err = unix.Sendto(s.answerer, message, 0, from)
		back.add(time.Since(began))
		if err != nil {
			return fmt.Errorf("answer: %w", err)
		}
		if _, err := unix.Read(s.asker, message); err != nil {
			return fmt.Errorf("receive the answer: %w", err)
		}
	}
	large, err := s.carry(n)
	if err != nil {
		return err
	}
	s.there = append(s.there, there.median())
	s.back = append(s.back, back.median())
	s.both = append(s.both, there.median()+back.median())
	s.large = append(s.large, large.median())
	return nil
}

// connections takes the median of n handshakes.
func (s *stretch) connections(n int) error {
	var connect trials
	shakeHands := func() error {
		for range n {
			began := time.Now()
			if err := connectOnce(s.to); err != nil {
				return err
			}
			connect.add(time.Since(began))
			fd, _, err := unix.Accept(s.listener)
			if err != nil {
				return fmt.Errorf("accept: %w", err)
			}
			unix.Close(fd)
		}
		return nil
	}
	err := s.from.Do(func() error { return onOneCPU(shakeHands) }) // Do uses another thread
	s.turnTimes.connect = append(s.turnTimes.connect, connect.median())
	return err
}

// carry writes as much as TCP makes one packet of and reads it, each time: the packet's way, that of what
// acknowledges it, and two copies of the bytes.
func (s *stretch) carry(n int) (took trials, _ error) {
	message := make([]byte, pathLarge)
	for range n {
		began := time.Now()
		if _, err := unix.Write(s.stream, message); err != nil {
			return nil, fmt.Errorf("write %d bytes: %w", len(message), err)
		}
		for left := len(message); left > 0; {
			n, err := unix.Read(s.sink, message[:left])
			if n == 0 && err == nil {
				err = io.ErrUnexpectedEOF
			}
			if err != nil {
				return nil, fmt.Errorf("read %d bytes: %w", left, err)
			}
			left -= n
		}
		took.add(time.Since(began))
	}
	return took, nil
}

func pathText(ways []way, results map[string]*packetCost) string {
	rows := [][]string{{
		"median, µs", "there", "back", "large packet", "connection", "both ways to hand-made", "large packet to hand-made", "connection to hand-made",
	}}
	for _, v := range ways {
		c := results[v.name]
		if c == nil {
			continue
		}
		base := results[v.base()]
		row := []string{v.title}
		for _, took := range []float64{c.there.micros(base.there), c.back.micros(base.back), c.large.micros(base.large), c.connect.micros(base.connect)} {
			row = append(row, fmt.Sprintf("%.1f", took))
		}
		if c == base {
			row = append(row, "-", "-", "-")
		} else {
			row = append(row, c.both.ratios.inRange(), c.large.ratios.inRange(), c.connect.ratios.inRange())
		}
		rows = append(rows, row)
	}
	return table(rows)
}
