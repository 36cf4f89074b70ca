package podlinks

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"

	"go.uber.org/goleak"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/netns"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// node is a host with a watch in it, and pods in namespaces of their own.
type node struct {
	t       *testing.T
	spoken  *strings.Replacer // of IPv4, in which the tests are written, into the node's family
	ns      *netns.NS
	watch   *Watch
	changed chan struct{}
}

// inBoth runs a test on a node of each address family.
func inBoth(t *testing.T, test func(n *node)) {
	for name, spoken := range map[string]*strings.Replacer{
		"IPv4": strings.NewReplacer(),
		"IPv6": strings.NewReplacer("10.244.1.", "2001:db8:244:1::", "10.244.9.", "2001:db8:244:9::", "/24", "/64", "/32", "/128", "route ", "-6 route "),
	} {
		t.Run(name, func(t *testing.T) { test(newNode(t, spoken)) })
	}
}

func newNode(t *testing.T, spoken *strings.Replacer) *node {
	if os.Geteuid() != 0 {
		t.Skip("needs root for network namespaces")
	}
	n := &node{t: t, spoken: spoken, ns: namespace(t, "node"), changed: make(chan struct{}, 1)}
	n.watch = New(func() {
		select {
		case n.changed <- struct{}{}:
		default:
		}
	}, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	n.ip("link set lo up")
	go func() { done <- n.ns.Do(func() error { return n.watch.Run(ctx) }) }()
	t.Cleanup(func() {
		cancel()
		if err := await.From(t, done); err != nil {
			t.Error(err)
		}
	})
	return n
}

func namespace(t *testing.T, name string) *netns.NS {
	ns, err := netns.New(fmt.Sprintf("kdw%d-%s", os.Getpid(), name))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := ns.Close(); err != nil {
			t.Error(err)
		}
	})
	// A pod is told of when its address is usable, which IPv6 would take a second for.
	if err := ns.Do(func() error { return ns.Sysctls("ipv6/conf/default/accept_dad=0") }); err != nil {
		t.Fatal(err)
	}
	return ns
}

func (n *node) ip(line string) {
	n.t.Helper()
	if _, err := n.ns.Run("ip", strings.Fields(n.spoken.Replace(line))...); err != nil {
		n.t.Fatal(err)
	}
}

func (n *node) addr(text string) netip.Addr { return netip.MustParseAddr(n.spoken.Replace(text)) }

func (n *node) index(link string) (index int) {
	n.t.Helper()
	err := n.ns.Do(func() error {
		i, err := net.InterfaceByName(link)
		if err == nil {
			index = i.Index
		}
		return err
	})
	if err != nil {
		n.t.Fatal(err)
	}
	return index
}

// pod is behind a veth, whose end on the node gets the name and hardware address.
func (n *node) pod(name, mac, addr string) {
	n.t.Helper()
	pod := namespace(n.t, name)
	n.ip("link add " + name + " type veth peer name eth0 address " + mac + " netns " + pod.Name)
	n.ip("link set " + name + " up")
	for _, line := range []string{"link set eth0 up", "addr add " + addr + " dev eth0"} {
		if _, err := pod.Run("ip", strings.Fields(n.spoken.Replace(line))...); err != nil {
			n.t.Fatal(err)
		}
	}
}

// await waits until the address has the wanted link, where the watch tells of every change; the zero PodLink
// is none.
func (n *node) await(addr netip.Addr, want cluster.PodLink) cluster.NodeNetwork {
	n.t.Helper()
	for {
		var got cluster.NodeNetwork
		if err := n.ns.Do(func() error { got = n.watch.Follow([]netip.Addr{addr}); return nil }); err != nil {
			n.t.Fatal(err)
		}
		if got.Interfaces != nil && got.LinkOf[addr] == want {
			return got
		}
		await.From(n.t, n.changed)
	}
}

// awaitEnd of the address's home and of its interface, which are told one after the other.
func (n *node) awaitEnd(addr netip.Addr, index int) {
	n.t.Helper()
	for n.await(addr, cluster.PodLink{}).Interfaces[index] {
		await.From(n.t, n.changed)
	}
}

func TestBehindABridge(t *testing.T) { inBoth(t, behindABridge) }

func behindABridge(n *node) {
	t, addr := n.t, n.addr("10.244.1.10")
	n.ip("link add cni0 type bridge")
	n.ip("link set cni0 up")
	n.ip("addr add 10.244.1.1/24 dev cni0")
	n.pod("a0", "02:00:00:00:00:0a", "10.244.1.10/24")
	n.ip("link set a0 master cni0")
	old := n.index("a0")
	n.await(addr, cluster.PodLink{Interface: old}) // it never sent anything: it was asked for

	n.ip("link set a0 down")
	n.ip("link set a0 up")
	// A bridge without a carrier forgets its neighbours, and has them again when the node speaks to them.
	if _, err := n.ns.Run("ping", "-c1", "-w3600", addr.String()); err != nil {
		t.Fatal(err)
	}
	if net := n.await(addr, cluster.PodLink{Interface: old}); !net.Interfaces[old] {
		t.Error("an interface that went down and up is gone")
	}
	n.ip("link del a0")
	n.awaitEnd(addr, old)
	// The next pod with the address and, as some plugins make them from it, the same
	// hardware address.
	n.pod("b0", "02:00:00:00:00:0a", "10.244.1.10/24")
	n.ip("link set b0 master cni0")
	n.watch.Follow(nil)
	if next := n.index("b0"); next == old {
		t.Errorf("the kernel gave index %d twice", next)
	} else {
		n.await(addr, cluster.PodLink{Interface: next})
	}
}

func TestBehindARoute(t *testing.T) { inBoth(t, behindARoute) }

func behindARoute(n *node) {
	addr := n.addr("10.244.1.10")
	n.pod("a0", "02:00:00:00:00:0a", "10.244.1.10/32")
	n.pod("b0", "02:00:00:00:00:0b", "10.244.1.11/32")
	for _, other := range []string{
		"route add 10.244.1.10 dev b0 table 100",
		"route add 10.244.1.0/24 dev b0",
		"route add 10.244.9.9 dev b0",
		"route add 10.244.1.10 via 10.244.9.9 dev b0 metric 9",
		"route add blackhole 10.244.1.10 metric 10",
	} {
		n.ip(other)
	}
	n.await(addr, cluster.PodLink{})
	home := cluster.PodLink{Interface: n.index("a0"), Routed: true}
	n.ip("route add 10.244.1.10 dev a0")
	n.await(addr, home)
	n.ip("route del 10.244.1.10 dev a0")
	n.await(addr, cluster.PodLink{})
	n.ip("route add 10.244.1.10 dev a0")
	n.await(addr, home)
	n.ip("route replace 10.244.1.10 dev b0")
	n.await(addr, cluster.PodLink{Interface: n.index("b0"), Routed: true})
	n.ip("route replace 10.244.1.10 dev a0")
	n.await(addr, home)
	n.ip("link del a0")
	n.awaitEnd(addr, home.Interface)
}

// What was there before the watch is known without an event.
func TestWhatIsThereAlready(t *testing.T) { inBoth(t, whatIsThereAlready) }

func whatIsThereAlready(n *node) {
	t, addr := n.t, n.addr("10.244.1.10")
	n.pod("a0", "02:00:00:00:00:0a", "10.244.1.10/32")
	n.ip("route add 10.244.1.10 dev a0")
	home := cluster.PodLink{Interface: n.index("a0"), Routed: true}
	n.await(addr, home)
	late := New(func() {}, slog.New(slog.DiscardHandler))
	ctx, cancel := context.WithCancel(context.Background())
	told := make(chan struct{}, 1)
	late.changed = func() {
		select {
		case told <- struct{}{}:
		default:
		}
	}
	done := make(chan error)
	go func() { done <- n.ns.Do(func() error { return late.Run(ctx) }) }()
	await.From(n.t, told)
	if got := late.Follow([]netip.Addr{addr}); got.LinkOf[addr] != home {
		t.Errorf("behind %+v, want %+v", got.LinkOf[addr], home)
	}
	cancel()
	if err := await.From(n.t, done); err != nil {
		t.Error(err)
	}
}

func TestASilentPodIsFoundWhenItsBridgeGetsACarrier(t *testing.T) {
	inBoth(t, func(n *node) {
		addr := n.addr("10.244.1.10")
		n.ip("link add cni0 type bridge")
		n.ip("link set cni0 up")
		n.ip("addr add 10.244.1.1/24 dev cni0")
		n.pod("a0", "02:00:00:00:00:0a", "10.244.1.10/24")
		n.ip("link set a0 down")
		n.ip("link set a0 master cni0")
		n.await(addr, cluster.PodLink{})
		n.ip("neigh flush dev cni0 nud all") // as when the kernel has given up on the first probes
		n.ip("link set a0 up")
		n.await(addr, cluster.PodLink{Interface: n.index("a0")})
	})
}

// An apply can take longer than a pod lives.
func TestAHomeThatCameAndWentBetweenTwoCallsIsReportedOnce(t *testing.T) {
	inBoth(t, func(n *node) {
		addr := n.addr("10.244.1.10")
		n.pod("a0", "02:00:00:00:00:0a", "10.244.1.10/32")
		home := cluster.PodLink{Interface: n.index("a0"), Routed: true}
		n.await(addr, cluster.PodLink{})
		watchSees := func(want cluster.PodLink) {
			for {
				n.watch.mu.Lock()
				got := n.watch.links[addr]
				n.watch.mu.Unlock()
				if got == want {
					return
				}
				await.From(n.t, n.changed)
			}
		}
		n.ip("route add 10.244.1.10 dev a0")
		watchSees(home)
		n.ip("link del a0")
		watchSees(cluster.PodLink{})
		for i, want := range []cluster.PodLink{home, {}} {
			if got := n.watch.Follow([]netip.Addr{addr}).LinkOf[addr]; got != want {
				n.t.Errorf("call %d reports the home %+v, want %+v", i+1, got, want)
			}
		}
	})
}
