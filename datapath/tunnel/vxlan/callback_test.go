package vxlan

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// calledBack is a gateway's plan with pods that answer at a VIP.
func calledBack(t *testing.T, cfg tunnel.Config, from, vip netip.Addr, all, called map[netip.Addr]netip.Addr) (tunnel.Plan, tunnel.PolicyRoute) {
	t.Helper()
	policyRoutes, err := cfg.PolicyRoutes([]tunnel.Remote{{VIP: vip, Inside: vip}})
	if err != nil {
		t.Fatal(err)
	}
	plan := cfg.GatewayPlan(from, maps.All(all))
	cfg.AddCallbackRoutes(&plan, policyRoutes[0], maps.All(called))
	return plan, policyRoutes[0]
}

// TestTheOuterSourceTellsTheVIP of the first packets to a pod, and of no others.
func TestTheOuterSourceTellsTheVIP(t *testing.T) {
	for _, s := range bothStacks {
		t.Run(s.name, func(t *testing.T) {
			l := newLab(t)
			one, two := l.twoHosts(s)
			pod := map[netip.Addr]netip.Addr{s.pod: s.one}
			plan, policyRoute := calledBack(t, l.cfg, s.two, s.vip, pod, pod)
			apply(t, two, plan)
			apply(t, one, l.up[s])
			l.sh(l.one, fmt.Sprintf(`nft 'table %s outer { counter seen { }; chain c { type filter hook prerouting priority raw; udp dport %d %[1]s saddr %[3]s counter name seen; }; }'`,
				s.nft, l.cfg.Port, s.vip))
			var server net.PacketConn
			if err := l.pod.Do(func() (err error) {
				server, err = net.ListenPacket("udp", netip.AddrPortFrom(s.pod, 8443).String())
				return err
			}); err != nil {
				t.Fatal(err)
			}
			defer server.Close()
			for _, c := range []struct {
				mark uint32
				seen string
			}{{policyRoute.Mark, "packets 1 "}, {l.cfg.Marks.Value(l.cfg.Marks.ReplySlot()), "packets 1 "}} {
				l.call(s, c.mark)
				if _, from, err := server.ReadFrom(make([]byte, 10)); err != nil || netip.MustParseAddrPort(from.String()).Addr() != s.partner {
					t.Fatalf("from %s: %v", from, err)
				}
				if counter := l.sh(l.one, "nft list counter "+s.nft+" outer seen"); !strings.Contains(counter, c.seen) {
					t.Errorf("after a packet with mark %#x: %s", c.mark, counter)
				}
			}
		})
	}
}

// call sends one packet of the partner's to the pod, with the mark.
func (l *lab) call(s *stack, mark uint32) {
	l.t.Helper()
	d := net.Dialer{LocalAddr: &net.UDPAddr{IP: s.partner.AsSlice()}, Control: func(_, _ string, c syscall.RawConn) (err error) {
		controlErr := c.Control(func(fd uintptr) {
			err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_MARK, int(mark))
		})
		return errors.Join(controlErr, err)
	}}
	if err := l.two.Do(func() error {
		c, err := d.DialContext(context.Background(), "udp", netip.AddrPortFrom(s.pod, 8443).String())
		if err != nil {
			return err
		}
		defer c.Close()
		_, err = c.Write([]byte("?"))
		return err
	}); err != nil {
		l.t.Fatal(err)
	}
}

// TestCallbacksHaveTablesOfTheirOwn where there are some, and leave nothing behind.
func TestCallbacksHaveTablesOfTheirOwn(t *testing.T) {
	host(t)
	cfg := tunnel.DefaultConfig()
	a := applier(t, cfg)
	apply(t, a, cfg.GatewayPlan(local, maps.All(pods(9))))
	before := state(t)
	plan, policyRoute := calledBack(t, cfg, local, vipA, pods(9), pods(2))
	apply(t, a, plan)
	table := cfg.TableBase + 32 + int(policyRoute.Mark>>8)
	if routes := shell(t, fmt.Sprintf("ip -d route show table %d 10.244.0.1", table)); !strings.Contains(routes, "src 192.0.2.10 dst 192.0.2.2") {
		t.Errorf("table %d has %q", table, routes)
	}
	if rules := shell(t, "ip -d rule show pref 94"); rules != fmt.Sprintf("94:\tfrom all fwmark %#x/0x1f00 lookup %d proto 83\n", policyRoute.Mark, table) {
		t.Errorf("rules are %q", rules)
	}
	if n := writes(a, func() { apply(t, a, plan) }); n != 0 {
		t.Errorf("the second Apply sent %d messages", n)
	}
	more, _ := calledBack(t, cfg, local, vipA, pods(9), pods(3))
	if n := writes(a, func() { apply(t, a, more) }); n != 1 {
		t.Errorf("one more pod took %d messages", n)
	}
	nobody, _ := calledBack(t, cfg, local, vipA, pods(9), nil)
	apply(t, a, nobody)
	if after := state(t); after != before {
		t.Errorf("without a pod there is\n%s\nwant\n%s", after, before)
	}
}
