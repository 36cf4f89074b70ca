package e2e

import (
	"fmt"
	"math"
	"net"
	"net/netip"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// The pod of n1 is on the holder's own node.
func TestAPodAtItsConnectionLimitIsRejected(t *testing.T) {
	t.Parallel()
	vip6 := lab.Twin(theVIP)
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, VIPs: []netip.Addr{theVIP, vip6}, Everyday: true})
	w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf(
		"vips: [%s, '%s']\nnamespaceSelector: {}\ndestinations: [{cidr: %s/32}, {cidr: '%s/128'}]\nlimits: {connectionsPerPod: 20}\n", theVIP, vip6, partner, partner6)))
	w.begin()
	var open []net.Conn
	for _, pod := range []string{selected(1), selected(2)} {
		w.seenEventually(pod, partner, theVIP)
		w.seenEventually(pod, partner6, vip6)
		for i := range 20 {
			c, err := w.Dial(pod, tcpTo([]netip.Addr{partner, partner6}[i%2]), 0)
			if err != nil && i > 10 { // the attempts above may have left entries
				break
			}
			w.must(err)
			open = append(open, c)
		}
		w.says(lab.Gateway, 1, "Pod default/"+pod, "payments allows 20")
		for _, to := range []netip.Addr{partner, partner6} {
			w.awaitRejected(pod, "tcp", tcpTo(to))
			w.awaitRejected(pod, "udp", netip.AddrPortFrom(to, lab.UDPPort))
		}
	}
	if out, err := w.Exec("n1", binary, "status"); !regexp.MustCompile(`default/pod-2-1 +192.0.2.10 +\d+ +\d+`).MatchString(out) {
		t.Errorf("status lacks the top pod: %v\n%s", err, out)
	}
	if out, err := w.Exec("n1", binary, "trace", selected(1), tcpTo(partner).String()); err == nil || !strings.Contains(out+err.Error(), "payments allows 20") {
		t.Errorf("trace does not find the limit: %v\n%s", err, out)
	}
	for _, c := range open {
		w.transfer(c, c, 1000)
		c.Close()
	}
	w.seenEventually(selected(2), partner, theVIP)
	w.content(lab.Gateway, 1)
	w.noLeak()
}

// flood sends from one end of a connection until it is closed, and counts the bytes at the other.
func flood(from, to net.Conn) *atomic.Int64 {
	var received atomic.Int64
	repeat := func(do func([]byte) (int, error), count *atomic.Int64) {
		buf := make([]byte, 1<<16)
		for n, err := do(buf); err == nil; n, err = do(buf) {
			count.Add(int64(n))
		}
	}
	go repeat(from.Write, new(atomic.Int64))
	go repeat(to.Read, &received)
	return &received
}

func TestTenantsKeepToTheirBandwidth(t *testing.T) {
	w := tenantsWorld(t, lab.Options{Nodes: 4, GatewayNodes: []int{1, 2, 3}})
	const megabits, half = 30, 10 * time.Second
	for _, c := range []struct {
		name           string
		down, onHolder bool
	}{{"upload", false, false}, {"download", true, false}, {"upload on the holder", false, true}, {"download on the holder", true, true}} {
		holder := w.holder()
		pod := batch(4)
		if c.onHolder {
			pod = batch(holder)
		}
		from, to := w.bothEnds(pod)
		if c.down {
			from, to = to, from
		}
		received := flood(from, to)
		if c.name == "upload" { // the limit must also catch a connection that is on the fast path
			w.passesBeside(holder)
			w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf("%slimits: {bandwidth: %dM}\n", payments, megabits)))
		}
		drops := w.dropped(lab.Gateway, holder)["limit_bandwidth"].Packets
		w.await(func() error {
			if w.dropped(lab.Gateway, holder)["limit_bandwidth"].Packets == drops {
				return fmt.Errorf("%s: the gateway drops nothing", c.name)
			}
			return nil
		})
		time.Sleep(2 * time.Second) // for the first burst, and the data in the socket's buffer
		began := time.Now()
		before := received.Load()
		time.Sleep(half)
		_, err := w.handOver(holder)
		w.must(err)
		time.Sleep(half)
		rate := float64(received.Load()-before) * 8 / 1e6 / time.Since(began).Seconds()
		if t.Logf("%s: %.1f Mbit/s", c.name, rate); math.Abs(rate/megabits-1) > 0.15 {
			t.Errorf("%s: the rate is not within 15%% of %d Mbit/s", c.name, megabits)
		}
		from.Close()
		to.Close()
	}
	w.noLeak()
}
