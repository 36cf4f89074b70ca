package vxlan

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
)

// lab is a pod behind node one, and host two, which has the partner's address and
// may have the VIP, all of both address families. The routes that pod and partner have besides the
// tunnel lead nowhere, so that an answer proves the tunnel.
type lab struct {
	t             *testing.T
	pod, one, two *netns.NS
	cfg           tunnel.Config
	up, down      map[*stack]tunnel.Plan
}

// stack is the addresses that the lab has of one family.
type stack struct {
	name, ip, nft               string // as the programs are called for it
	one, two, vip, pod, partner netip.Addr
	overhead, headers           int // of the tunnel, and of the packets inside
	fragments                   string
}

var (
	ipv4 = &stack{
		name: "IPv4", ip: "ip", nft: "ip", overhead: tunnel.Overhead, headers: 28, fragments: "IpFragCreates",
		one: local, two: netip.MustParseAddr("192.0.2.2"), vip: vipA,
		pod: netip.MustParseAddr("10.244.1.10"), partner: netip.MustParseAddr("203.0.113.5"),
	}
	ipv6 = &stack{
		name: "IPv6", ip: "ip -6", nft: "ip6", overhead: tunnel.OverheadIPv6, headers: 48, fragments: "Ip6FragCreates",
		one: localIPv6, two: netip.MustParseAddr("2001:db8:2::2"), vip: netip.MustParseAddr("2001:db8:2::10"),
		pod: netip.MustParseAddr("2001:db8:244:1::10"), partner: netip.MustParseAddr("2001:db8:5::5"),
	}
	bothStacks = []*stack{ipv4, ipv6}
)

func newLab(t *testing.T) *lab {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root for network namespaces")
	}
	l := &lab{t: t, cfg: tunnel.DefaultConfig(), up: map[*stack]tunnel.Plan{}, down: map[*stack]tunnel.Plan{}}
	for _, n := range []struct {
		name string
		ns   **netns.NS
	}{{"p", &l.pod}, {"n1", &l.one}, {"n2", &l.two}} {
		ns, err := netns.New(fmt.Sprintf("spt-vx%d-%s", os.Getpid(), n.name))
		if err != nil {
			t.Fatal(err)
		}
		*n.ns = ns
		t.Cleanup(func() {
			if err := ns.Close(); err != nil {
				t.Error(err)
			}
		})
		l.sh(ns, "ip link set lo up; sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1")
	}
	l.sh(l.one, fmt.Sprintf(`ip link add eth0 type veth peer name eth0 netns %s
ip link add pod0 type veth peer name eth0 netns %s
ip addr add 192.0.2.1/24 dev eth0; ip addr add 2001:db8:2::1/64 dev eth0 nodad; ip link set eth0 up
ip addr add 10.244.1.1/24 dev pod0; ip addr add 2001:db8:244:1::1/64 dev pod0 nodad; ip link set pod0 up
ip route add 203.0.113.0/24 via 192.0.2.254; ip route add 2001:db8:5::/48 via 2001:db8:2::fe`, l.two.Name, l.pod.Name))
	l.sh(l.two, `ip addr add 192.0.2.2/24 dev eth0; ip addr add 2001:db8:2::2/64 dev eth0 nodad; ip link set eth0 up
ip addr add 203.0.113.5/32 dev lo; ip addr add 2001:db8:5::5/128 dev lo
ip route add 10.244.1.0/24 via 192.0.2.254; ip route add 2001:db8:244:1::/64 via 2001:db8:2::fe`)
	l.sh(l.pod, `ip addr add 10.244.1.10/24 dev eth0; ip addr add 2001:db8:244:1::10/64 dev eth0 nodad; ip link set eth0 up
ip route add default via 10.244.1.1; ip route add default via 2001:db8:244:1::1`)
	policyRoutes, err := l.cfg.PolicyRoutes([]tunnel.Remote{{VIP: ipv4.vip, Inside: ipv4.vip}, {VIP: ipv6.vip, Inside: ipv6.vip}})
	if err != nil {
		t.Fatal(err)
	}
	for i, s := range bothStacks {
		l.up[s] = l.cfg.AgentPlan(s.one, policyRoutes[i:i+1])
		l.down[s] = l.cfg.GatewayPlan(s.two, maps.All(map[netip.Addr]netip.Addr{s.pod: s.one}))
	}
	return l
}

func (l *lab) sh(ns *netns.NS, script string) string {
	l.t.Helper()
	out, err := ns.Run("sh", "-ec", script)
	if err != nil {
		l.t.Fatal(err)
	}
	return out
}

func (l *lab) applier(ns *netns.NS) *Applier {
	l.t.Helper()
	var a *Applier
	err := ns.Do(func() (err error) {
		a, err = New(l.cfg, slog.New(slog.DiscardHandler))
		return err
	})
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() {
		if err := a.Close(); err != nil {
			l.t.Error(err)
		}
	})
	return a
}

// steer marks what the pod sends to the partner.
func (l *lab) steer(s *stack) {
	l.sh(l.one, fmt.Sprintf(`nft 'table %s steer { chain c { type filter hook prerouting priority mangle;
iifname pod0 %[1]s daddr %s meta mark set %#x; }; }'`, s.nft, s.partner, l.up[s].Rules[0].Value))
}

// twoHosts is the way over host two, which has the VIPs.
func (l *lab) twoHosts(stacks ...*stack) (one, two *Applier) {
	l.t.Helper()
	one, two = l.applier(l.one), l.applier(l.two)
	for _, s := range stacks {
		l.sh(l.two, fmt.Sprintf("%s addr add %s dev eth0 %s", s.ip, s.vip, map[*stack]string{ipv6: "nodad"}[s]))
		l.steer(s)
		apply(l.t, one, l.up[s])
		apply(l.t, two, l.down[s])
		l.echo(s, l.down[s].Rules[0].Value)
	}
	return one, two
}

// echo answers at the partner's address; its packets carry the mark.
func (l *lab) echo(s *stack, mark uint32) {
	l.t.Helper()
	lc := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		controlErr := c.Control(func(fd uintptr) {
			err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_MARK, int(mark))
		})
		return errors.Join(controlErr, err)
	}}
	var server net.PacketConn
	err := l.two.Do(func() (err error) {
		server, err = lc.ListenPacket(context.Background(), "udp", netip.AddrPortFrom(s.partner, 7).String())
		return err
	})
	if err != nil {
		l.t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		buf := make([]byte, 2000)
		for {
			n, from, err := server.ReadFrom(buf)
			if err != nil {
				return
			}
			_, _ = server.WriteTo(buf[:n], from) // a packet that cannot be sent is one that is lost
		}
	}()
	l.t.Cleanup(func() { _ = server.Close(); await.From(l.t, done) })
}

// dial gives the pod a socket to the partner whose packets may not be fragmented.
func (l *lab) dial(s *stack) *net.UDPConn {
	l.t.Helper()
	d := net.Dialer{Control: func(_, _ string, c syscall.RawConn) (err error) {
		controlErr := c.Control(func(fd uintptr) {
			if s == ipv6 {
				err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_MTU_DISCOVER, unix.IPV6_PMTUDISC_DO)
			} else {
				err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MTU_DISCOVER, unix.IP_PMTUDISC_DO)
			}
		})
		return errors.Join(controlErr, err)
	}}
	var c net.Conn
	err := l.pod.Do(func() (err error) {
		c, err = d.Dial("udp", netip.AddrPortFrom(s.partner, 7).String())
		return err
	})
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = c.Close() })
	return c.(*net.UDPConn)
}

// An answer that should come may take long on a busy machine; one that should not
// come is waited for only so long as to see it on an idle one.
const (
	impatience = 400 * time.Millisecond
)

var patience = await.Limit

// answered sends a packet of so many payload bytes and waits for its echo.
func (l *lab) answered(s *stack, size int, wait time.Duration) error {
	l.t.Helper()
	c := l.dial(s)
	if _, err := c.Write(make([]byte, size)); err != nil {
		return err
	}
	if err := c.SetReadDeadline(time.Now().Add(wait)); err != nil {
		return err
	}
	n, err := c.Read(make([]byte, 2000))
	if err == nil && n != size {
		err = fmt.Errorf("%d bytes came back of %d", n, size)
	}
	return err
}

func (l *lab) mustAnswer(s *stack, when string) {
	l.t.Helper()
	if err := l.answered(s, 100, patience); err != nil {
		l.t.Errorf("%s, %s: the pod gets no answer: %v", s.name, when, err)
	}
}

func (l *lab) mustNotAnswer(s *stack, when string) {
	l.t.Helper()
	if err := l.answered(s, 100, impatience); !errors.Is(err, os.ErrDeadlineExceeded) {
		l.t.Errorf("%s, %s: the pod got an answer, or another error than none: %v", s.name, when, err)
	}
}

// stat reads a counter of `nstat` (/proc/net/snmp and netstat).
func (l *lab) stat(ns *netns.NS, name string) int {
	l.t.Helper()
	for line := range strings.Lines(l.sh(ns, "nstat -asz "+name)) {
		if f := strings.Fields(line); len(f) > 1 && f[0] == name {
			n, err := strconv.Atoi(f[1])
			if err != nil {
				l.t.Fatal(err)
			}
			return n
		}
	}
	l.t.Fatalf("no counter %s", name)
	return 0
}

func (l *lab) collisions(ns *netns.NS) int {
	l.t.Helper()
	return int(ns.Link(l.t, "sally0").Statistics.Collisions)
}

func TestPacketsBetweenTwoHosts(t *testing.T) {
	for name, stacks := range map[string][]*stack{"IPv4": {ipv4}, "IPv6": {ipv6}, "both": bothStacks} {
		t.Run(name, func(t *testing.T) {
			l := newLab(t)
			one, _ := l.twoHosts(stacks...)
			l.sh(l.one, "sysctl -qw net.ipv4.conf.all.rp_filter=1")
			for _, s := range stacks {
				l.mustAnswer(s, "over the tunnel")
			}
			if problems := one.Check(); len(problems) != 0 {
				t.Errorf("a working host has problems: %v", problems)
			}
			for i, s := range stacks {
				if err := one.Remove(t.Context(), l.up[s]); err != nil {
					t.Fatal(err)
				}
				l.mustNotAnswer(s, "after Remove")
				for _, other := range stacks[i+1:] {
					l.mustAnswer(other, "after Remove of "+s.name)
				}
			}
		})
	}
}

// The outer packet inherits the mark. Without the throw route it is routed into
// its own tunnel.
func TestWithoutThrowTheTunnelLoops(t *testing.T) {
	l := newLab(t)
	one, _ := l.twoHosts(bothStacks...)
	for _, s := range bothStacks {
		before := l.collisions(l.one)
		l.mustAnswer(s, "with throw")
		if n := l.collisions(l.one); n != before {
			t.Errorf("%d packets looped with the throw route in place", n-before)
		}
		l.sh(l.one, fmt.Sprintf("%s route del table %d throw %s", s.ip, l.up[s].Rules[0].Table, s.vip))
		l.mustNotAnswer(s, "without throw")
		if l.collisions(l.one) == before {
			t.Error("without throw nothing looped: is the hazard gone?")
		}
		apply(t, one, l.up[s])
		l.mustAnswer(s, "after the repair")
	}
}

func TestReversePathFilter(t *testing.T) {
	const dropped = "TcpExtIPReversePathFilter"
	for _, c := range []struct{ name, harm string }{
		{"strict", "sysctl -qw net.ipv4.conf.sally0.rp_filter=1"},
		// With its last address a device loses its routes: put ours back.
		{"no address", `f=$(mktemp); ip route save table %[1]d >$f; ip -4 addr flush dev sally0
ip route flush table %[1]d; ip route restore <$f; rm $f`},
	} {
		t.Run(c.name, func(t *testing.T) {
			l := newLab(t)
			one, _ := l.twoHosts(ipv4)
			l.mustAnswer(ipv4, "as applied")
			before := l.stat(l.one, dropped)
			l.sh(l.one, strings.ReplaceAll(c.harm, "%[1]d", strconv.Itoa(l.up[ipv4].Rules[0].Table)))
			l.mustNotAnswer(ipv4, c.name)
			if l.stat(l.one, dropped) == before {
				t.Errorf("%s did not count", dropped)
			}
			apply(t, one, l.up[ipv4])
			l.mustAnswer(ipv4, "after the repair")
		})
	}
}

// TestStrictFiltersOfPods where the kernel looks for the way back with the packet's mark.
func TestStrictFiltersOfPods(t *testing.T) {
	l := newLab(t)
	l.twoHosts(ipv4)
	for _, c := range []struct{ name, set string }{
		{"strict", "sysctl -qw net.ipv4.conf.all.src_valid_mark=1 net.ipv4.conf.pod0.rp_filter=1"},
		{"loose, and no address", "sysctl -qw net.ipv4.conf.pod0.rp_filter=2; ip -4 addr flush dev pod0; ip route add 10.244.1.10 dev pod0"},
	} {
		l.sh(l.one, c.set)
		l.mustAnswer(ipv4, c.name)
	}
}

func TestInnerMTU(t *testing.T) {
	l := newLab(t)
	l.twoHosts(bothStacks...)
	for _, s := range bothStacks {
		t.Run(s.name, func(t *testing.T) {
			c := l.dial(s)
			if _, err := c.Write(make([]byte, 1500-s.headers)); err != nil {
				t.Fatal(err)
			}
			if err := c.SetReadDeadline(time.Now().Add(patience)); err != nil {
				t.Fatal(err)
			}
			if _, err := c.Read(make([]byte, 2000)); !errors.Is(err, unix.EMSGSIZE) {
				t.Fatalf("a packet of 1500 bytes gave %v, not that it is too large", err)
			}
			raw, err := c.SyscallConn()
			if err != nil {
				t.Fatal(err)
			}
			mtu := 0
			controlErr := raw.Control(func(fd uintptr) {
				if s == ipv6 {
					mtu, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_MTU)
				} else {
					mtu, err = unix.GetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_MTU)
				}
			})
			if err := errors.Join(controlErr, err); err != nil {
				t.Fatal(err)
			}
			if mtu != 1500-s.overhead {
				t.Errorf("the pod was told MTU %d", mtu)
			}
			if err := l.answered(s, mtu-s.headers, patience); err != nil {
				t.Errorf("a packet of %d bytes: %v", mtu, err)
			}
			if n := l.stat(l.one, s.fragments); n != 0 {
				t.Errorf("%d outer fragments", n)
			}
		})
	}
}

// The holder's own pods: the remote is an address of this host, and everything
// passes lo. The partner's own host knows nothing of a tunnel here.
func TestPacketsOnOneHost(t *testing.T) {
	for _, s := range bothStacks {
		t.Run(s.name, func(t *testing.T) {
			l := newLab(t)
			l.sh(l.one, fmt.Sprintf(`%s addr add %s dev eth0; %[1]s route replace %[3]s via %[4]s`, s.ip, s.vip, s.partner, s.two))
			l.sh(l.two, fmt.Sprintf(`%s route add %s via %s`, s.ip, s.pod, s.one))
			l.steer(s)
			agent, gate := l.applier(l.one), l.applier(l.one)
			up, down := l.up[s], l.down[s]
			down.Local = s.one
			apply(t, agent, up)
			apply(t, gate, down)
			l.echo(s, 0)
			l.sh(l.one, fmt.Sprintf(`nft 'table %s back { chain c { type filter hook prerouting priority mangle;
iifname eth0 %[1]s saddr %s meta mark set %#x; }; }'`, s.nft, s.partner, down.Rules[0].Value))
			l.mustNotAnswer(s, "while the mark outlives decapsulation")
			l.sh(l.one, fmt.Sprintf(`nft 'table %s clear { chain c { type filter hook prerouting priority mangle - 1; iifname sally0 meta mark set 0; }; }'`, s.nft))
			tunnelled := func() uint64 { return l.one.Link(t, "sally0").Statistics.RxPackets }
			before := tunnelled()
			l.mustAnswer(s, "on one host")
			if n := tunnelled() - before; n != 2 {
				t.Errorf("%d packets came out of the tunnel, not the question and the answer", n)
			}
			// The agent going away takes nothing from the gateway, and the other way round.
			if err := agent.Remove(t.Context(), up); err != nil {
				t.Fatal(err)
			}
			if n := writes(gate, func() { apply(t, gate, down) }); n != 0 {
				t.Errorf("the agent's removal cost the gateway %d messages of repair", n)
			}
		})
	}
}
