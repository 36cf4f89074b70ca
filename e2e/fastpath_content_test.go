package e2e

import (
	"bufio"
	"bytes"
	be "encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/election"
)

// Bulk in both directions and datagrams of one and of several packets arrive byte for byte, while the VIP is handed
// over, while its holder dies, and when a gateway that was killed is back.
func TestWhatGoesBesideNetfilterArrivesAsItWas(t *testing.T) {
	t.Parallel()
	w := startPlain(t, lab.Options{TwoNetworks: true, AgentArgs: fastPath, GatewayArgs: slices.Concat(unhurried, fastPath)}, families[:1])
	w.watchARP()
	holder := w.holder()
	from := w.Others(holder)[0]
	w.seenEventually(selected(from), partner, theVIP)
	var streams []*content
	for _, pause := range variants(1, []time.Duration{pace, 0}) {
		streams = append(streams, w.startBursts(selected(from), partner, pause))
	}
	large := w.startLarge(selected(from))
	goOn := func(through int) {
		w.t.Helper()
		if from != through { // a pod of the holder's node has no tunnel packets there
			w.passesBeside(through)
		}
		w.goesBeside(from)
		for _, stream := range streams {
			stream.goesOn()
		}
		large.goOn()
	}
	goOn(holder)
	said, err := w.handOver(holder)
	if err != nil {
		t.Fatalf("%v: %s", err, said)
	}
	successor := w.awaitHolder(w.Others(holder)...)
	goOn(successor)
	w.must(w.gateway(successor).Kill())
	next := w.awaitHolder(w.Others(successor)...)
	goOn(next)
	w.restartGateway(successor)
	goOn(next)
	for _, stream := range streams {
		stream.stop()
	}
	large.stop()
	w.noLeak()
	w.oneHolder()
}

// IPv6 has its own VIP, and its large packets leave by the tunnel's device.
func TestIPv6GoesBesideNetfilter(t *testing.T) {
	t.Parallel()
	w := startFor(t, lab.Options{GatewayArgs: unhurried}, families)
	w.watchARP()
	holder := w.holderOf(theVIP6)
	from := w.Others(holder)[0]
	w.seenEventually(selected(from), partner6, theVIP6)
	stream := w.startContent(selected(from), partner6)
	through := func(gateway int) {
		w.t.Helper()
		if from != gateway {
			w.passesBeside(gateway)
		}
		w.goesBeside(from)
		stream.goesOn()
	}
	through(holder)
	w.must(w.gateway(holder).Kill())
	next := w.holderOf(theVIP6, w.Others(holder)...)
	through(next)
	w.restartGateway(holder)
	through(next)
	stream.stop()
	w.noLeak()
	w.oneHolder()
}

// The only gateway is killed, and what it carried goes on with its next process, which learns the connections anew.
func TestAGatewayLearnsAnewWhatItCarried(t *testing.T) {
	t.Parallel()
	w := startPlain(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, AgentArgs: fastPath, GatewayArgs: fastPath}, families[:1])
	w.seenEventually(selected(2), partner, theVIP)
	stream, large := w.startContent(selected(2), partner), w.startLarge(selected(2))
	for begun := time.Now(); time.Since(begun) < 3*time.Second; { // several leases, each by a packet that tracking judges
		stream.goesOn()
	}
	for range slices.Max(variants(1, []int{1, 3})) {
		w.passesBeside(1)
		w.must(w.gateway(1).Kill())
		w.restartGateway(1)
		stream.goesOn()
		large.goOn()
	}
	for range 5 { // or what was beside netfilter may have had to pass it just then
		w.silentAfterItsLease(1, selected(2))
		stream.goesOn() // or TCP backs off further with each pause
	}
	w.passesBeside(1)
	stream.stop()
	large.stop()
	w.noLeak()
}

// silentAfterItsLease stops the only gateway for a while, and demands that its node sends nothing as the VIP once the
// lease is over. The clock tells when that is: a pod that gets no answer may have met a busy machine.
func (w *world) silentAfterItsLease(gateway int, pod string) {
	w.t.Helper()
	sent, err := w.WatchSource()
	w.must(err)
	w.passesBeside(gateway)
	w.must(w.gateway(gateway).Pause())
	stood, over := w.witness(), time.Now().Add(election.Profiles[election.ForTests].Lease)
	time.Sleep(time.Until(over))
	w.silent(pod)
	sent.Stop()
	if late := sent.Since(gateway, over.Add(lab.Settle+stood.Within(over, time.Now()))); len(late) > 0 {
		w.t.Errorf("n%d sent %d packets as the VIP after its lease, the last %v after", gateway, len(late), late[len(late)-1].At.Sub(over))
	}
	if len(sent.Since(gateway, time.Time{})) == 0 {
		w.t.Errorf("no packet of n%d was seen: the watch is deaf", gateway)
	}
	w.must(w.gateway(gateway).Continue())
}

// content is a connection on which random bytes are sent, and come back. They go in bursts that make the largest packets;
// without pauses one such connection takes a processor.
type content struct {
	w    *world
	conn *net.TCPConn
	same atomic.Int64 // bytes that came back as they were
	sent atomic.Int64
	quit atomic.Bool
	done chan error
}

func (w *world) startContent(pod string, to netip.Addr) *content {
	w.t.Helper()
	return w.startBursts(pod, to, pace)
}

func (w *world) startBursts(pod string, to netip.Addr, pause time.Duration) *content {
	w.t.Helper()
	conn, err := w.Dial(pod, tcpTo(to), 0)
	w.must(err)
	c := &content{w: w, conn: conn, done: make(chan error, 1)}
	w.t.Cleanup(func() { _ = conn.Close() })
	seed := [32]byte{byte(rand.Uint32())}
	go func() {
		random, chunk := rand.NewChaCha8(seed), make([]byte, 1<<17)
		for ; !c.quit.Load(); time.Sleep(pause) {
			_, _ = random.Read(chunk)
			n, err := conn.Write(chunk)
			c.sent.Add(int64(n))
			if err != nil {
				return // which the reader finds out, too
			}
		}
		_ = conn.CloseWrite()
	}()
	go func() { c.done <- c.compare(rand.NewChaCha8(seed)) }()
	return c
}

func (c *content) compare(random io.Reader) error {
	r := bufio.NewReader(c.conn)
	if _, err := r.ReadString('\n'); err != nil {
		return err
	}
	got, want := make([]byte, 1<<16), make([]byte, 1<<16)
	for {
		n, err := r.Read(got)
		_, _ = random.Read(want[:n])
		if !bytes.Equal(got[:n], want[:n]) {
			return fmt.Errorf("after %d bytes others came back than were sent", c.same.Load())
		}
		c.same.Add(int64(n))
		if errors.Is(err, io.EOF) && c.same.Load() == c.sent.Load() {
			return nil
		}
		if err != nil {
			return fmt.Errorf("%d bytes of %d: %w", c.same.Load(), c.sent.Load(), err)
		}
	}
}

// source is the port that the partner sees, for nobody else wants the pod's.
func (c *content) source() uint16 { return c.conn.LocalAddr().(*net.TCPAddr).AddrPort().Port() }

// goesOn waits for a megabyte more.
func (c *content) goesOn() {
	c.w.t.Helper()
	before := c.same.Load()
	c.w.await(func() error {
		select {
		case err := <-c.done:
			c.w.t.Fatalf("the stream ended: %v", err)
		default:
		}
		if now := c.same.Load(); now < before+1<<20 {
			return fmt.Errorf("%d bytes came back, before %d", now, before)
		}
		return nil
	})
}

// stop demands that all that was sent has come back.
func (c *content) stop() {
	c.w.t.Helper()
	c.quit.Store(true)
	if err := await.From(c.w.t, c.done); err != nil {
		c.w.t.Errorf("the stream: %v", err)
	}
}

// largest is a datagram that one packet of the tunnel has room for, with the partner's six bytes behind it.
const largest = innerMTU - 28 - 6

// datagrams are of one packet and of six by turns, each random by its number.
type datagrams struct {
	w    *world
	conn *net.UDPConn
	came [2]atomic.Int64
	bad  atomic.Pointer[string]
}

func datagram(n uint64) []byte {
	b := make([]byte, []int{largest, 8000}[n%2])
	be.BigEndian.PutUint64(b, n)
	_, _ = rand.NewChaCha8([32]byte{byte(n), byte(n >> 8)}).Read(b[8:])
	return b
}

func (w *world) startLarge(pod string) *datagrams {
	w.t.Helper()
	d := &datagrams{w: w, conn: w.speaker(pod)}
	go func() {
		tick := time.NewTicker(pace / 4)
		defer tick.Stop()
		for n := uint64(0); ; n++ {
			<-tick.C
			if _, err := d.conn.Write(datagram(n)); errors.Is(err, net.ErrClosed) {
				return
			}
		}
	}()
	go func() {
		buf := make([]byte, 1<<14)
		for {
			n, err := d.conn.Read(buf)
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err != nil || n < 14 {
				continue
			}
			seq := be.BigEndian.Uint64(buf)
			if from, _ := netip.AddrFromSlice(buf[n-6 : n-2]); from != theVIP || !bytes.Equal(buf[:n-6], datagram(seq)) {
				bad := fmt.Sprintf("datagram %d is not as it was, or was seen from %s", seq, from)
				d.bad.CompareAndSwap(nil, &bad)
				continue
			}
			d.came[seq%2].Add(1)
		}
	}()
	return d
}

// goOn waits for twenty more of each size.
func (d *datagrams) goOn() {
	d.w.t.Helper()
	for i := range d.came {
		before := d.came[i].Load()
		d.w.await(func() error {
			if now := d.came[i].Load(); now < before+20 {
				return fmt.Errorf("%d datagrams of kind %d came back, before %d", now, i, before)
			}
			return nil
		})
	}
}

func (d *datagrams) stop() {
	d.w.t.Helper()
	_ = d.conn.Close()
	if bad := d.bad.Load(); bad != nil {
		d.w.t.Error(*bad)
	}
}

// A rule against what enters a pod, as a network policy has it, holds for what went beside
// netfilter before there was one, and while the pod goes on sending.
func TestARuleEndsTheRepliesOfAFlowBesideNetfilter(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: unhurried, AgentArgs: fastPath})
	w.seenEventually(selected(2), partner, theVIP)
	echo, err := w.StartEcho(selected(2), partner, 2*time.Millisecond)
	w.must(err)
	w.goesBeside(2)
	pod, err := w.Pod(selected(2))
	w.must(err)
	rule := func(action string) {
		_, err := w.Exec(lab.NodeName(2), "iptables", action, "FORWARD", "-d", pod.Addr.String(), "-j", "DROP")
		w.must(err)
	}
	rule("-I")
	w.await(func() error {
		asked, answered := 0, 0
		for _, e := range echo.Since(time.Now().Add(-2 * time.Second)).Exchanges {
			asked++
			if !e.Answered.IsZero() {
				answered++
			}
		}
		if asked == 0 || answered > 0 {
			return fmt.Errorf("%d of the last %d datagrams were answered", answered, asked)
		}
		return nil
	})
	rule("-D")
	w.goesBeside(2)
	if seen := echo.Stop().Sources(); len(seen) != 1 || seen[theVIP] == 0 {
		t.Errorf("datagrams were seen from %v", seen)
	}
}
