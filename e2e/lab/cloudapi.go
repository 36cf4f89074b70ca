package lab

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// Cloud is the control plane of a lab with Options.Cloud. It knows to which node each VIP is assigned, and makes the
// router follow after a delay. At first, each VIP is assigned to the first gateway.
//
// Lab.RouteVIP changes only the router. The API then says one thing, and the packets go elsewhere.
type Cloud struct {
	lab  *Lab
	ctx  context.Context
	stop context.CancelFunc
	work sync.WaitGroup

	mu       sync.Mutex
	assigned map[netip.Addr]int
	last     map[netip.Addr]chan struct{} // closed when the packets have followed the VIP's latest move
	delay    time.Duration
	latency  time.Duration
	failing  []int
	held     *HeldMove // takes the next move
	calls    []CloudCall
	errs     []error
}

// CloudCall is a call of the lab's mover that has reached the API.
type CloudCall struct {
	At   time.Time
	Verb string // "check" or "move"
	VIP  netip.Addr
	Node int
}

func (l *Lab) startCloud() (*Cloud, error) {
	c := &Cloud{lab: l, assigned: map[netip.Addr]int{}, last: map[netip.Addr]chan struct{}{}, delay: l.Options.Cloud.Delay}
	c.ctx, c.stop = context.WithCancel(context.Background())
	for _, v := range l.Options.VIPs {
		c.assigned[v] = l.Options.GatewayNodes[0]
	}
	return c, c.serveMover()
}

// close ends the servers, and returns the errors of moves.
func (c *Cloud) close() error {
	c.stop()
	c.work.Wait()
	return errors.Join(c.errs...)
}

// Assign accepts a move of the VIP to node j. The packets follow after the delay, and in the order of the moves.
// A test calls it to play somebody else who moves the address, or from a mock of a provider's API.
func (c *Cloud) Assign(vip netip.Addr, j int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.assigned[vip] == j || c.ctx.Err() != nil {
		return
	}
	before, done, due := c.last[vip], make(chan struct{}), time.Now().Add(c.delay)
	c.assigned[vip], c.last[vip] = j, done
	c.work.Go(func() {
		defer close(done)
		if before != nil {
			<-before
		}
		if !c.sleep(time.Until(due)) {
			return
		}
		err := c.lab.RouteVIP(vip, j)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.errs = append(c.errs, err)
	})
}

// sleep returns false if the lab ends first.
func (c *Cloud) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-c.ctx.Done():
		return false
	}
}

// Assigned returns the node that has the VIP according to the API. Lab.RoutedTo returns where the packets go.
func (c *Cloud) Assigned(vip netip.Addr) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.assigned[vip]
}

// Moving reports whether the packets have yet to follow a move of the VIP.
func (c *Cloud) Moving(vip netip.Addr) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	select {
	case <-c.last[vip]:
		return false
	default:
		return c.last[vip] != nil
	}
}

// SetDelay sets how long after later moves the packets follow.
func (c *Cloud) SetDelay(d time.Duration) { c.change(func() { c.delay = d }) }

// SetLatency sets how long each call of the lab's mover takes.
func (c *Cloud) SetLatency(d time.Duration) { c.change(func() { c.latency = d }) }

// Fail makes the calls of the lab's mover fail on these nodes, and on no others. Without a node, all calls succeed again.
func (c *Cloud) Fail(nodes ...int) { c.change(func() { c.failing = nodes }) }

// Calls returns the calls of the lab's mover so far.
func (c *Cloud) Calls() []CloudCall {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.calls)
}

func (c *Cloud) change(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

// HeldMove is a call that is stuck on its way to the API.
type HeldMove struct {
	// Arrived is closed when a mover has made the call.
	Arrived <-chan struct{}

	arrived, land, landed chan struct{}
}

// HoldNextMove keeps back the next move of the lab's mover. The call takes effect at Land, even if its mover has ended.
func (c *Cloud) HoldNextMove() *HeldMove {
	h := &HeldMove{arrived: make(chan struct{}), land: make(chan struct{}), landed: make(chan struct{})}
	h.Arrived = h.arrived
	c.change(func() { c.held = h })
	return h
}

// Land lets the call reach the API, and returns when the API has accepted it.
func (h *HeldMove) Land() {
	close(h.land)
	<-h.landed
}

// Serve serves a mock of a provider's API on a port of CloudAPI, until the lab ends. It returns the URL.
func (c *Cloud) Serve(port uint16, h http.Handler) (url string, err error) {
	ln, err := c.listen(port)
	if err != nil {
		return "", err
	}
	srv := &http.Server{Handler: h, ErrorLog: log.New(io.Discard, "", 0), ReadHeaderTimeout: time.Minute}
	context.AfterFunc(c.ctx, func() { _ = srv.Close() })
	c.work.Go(func() { _ = srv.Serve(ln) })
	return "http://" + ln.Addr().String(), nil
}

// listen opens a TCP port of CloudAPI, until the lab ends.
func (c *Cloud) listen(port uint16) (ln net.Listener, err error) {
	r, err := c.lab.machine(Router)
	if err != nil {
		return nil, err
	}
	err = r.Do(func() (err error) {
		ln, err = net.Listen("tcp", netip.AddrPortFrom(CloudAPI, port).String())
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("serve the cloud's API: %w", err)
	}
	context.AfterFunc(c.ctx, func() { _ = ln.Close() })
	return ln, nil
}

// NodeOf returns the node that has an address, be it the node's own or an anchor. It returns 0 for any other address.
func (c *Cloud) NodeOf(a netip.Addr) int {
	l := c.lab
	for j := 1; j <= l.Options.Nodes; j++ {
		if a == l.NodeIP(j) || a == Twin(l.NodeIP(j)) || slices.Contains(l.anchors(j), netip.PrefixFrom(a, 24)) {
			return j
		}
	}
	return 0
}
