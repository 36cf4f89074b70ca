package hostfirewall

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/inet"
)

// router has pods behind cni0, and behind sally0, as behind a tunnel, somebody who answers.
// Its nftables table lets the first pod through.
type router struct {
	network
	t         *testing.T
	pods, own *netns.NS
	accepts   Accepts
}

// network is how the router's two sides are numbered.
type network struct {
	ipFamily                      inet.Family
	family                        string // of nft's tables
	selected, unselected, partner string
	home, away                    string // the router's own, towards pods and partner
	bits                          string
}

var (
	byIPv4 = network{inet.IPv4, "ip", "10.1.0.10", "10.1.0.11", "10.2.0.2", "10.1.0.1", "10.2.0.1", "/24"}
	byIPv6 = network{inet.IPv6, "ip6", "fd01::10", "fd01::11", "fd02::2", "fd01::1", "fd02::1", "/64 nodad"}
)

// program is the family's own of a variant.
func (n network) program(v variant) string { return v.program(n.ipFamily) }

// rules are those of both variants, as a command prints them.
func (n network) rules(flag string) string {
	return fmt.Sprintf("(%s%s; %[3]s%[2]s) 2>/dev/null", n.program(modern), flag, n.program(legacy))
}

func newRouter(t *testing.T, n network) *router {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root for network namespaces")
	}
	space := func(name string) *netns.NS {
		ns, err := netns.New(fmt.Sprintf("spw-%d-%s", os.Getpid(), name))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { ns.Close() })
		return ns
	}
	r := &router{network: n, t: t, pods: space("pods"), own: space("router"), accepts: Accepts{Table: "sally_node", Tunnel: tunnel.DefaultConfig()}}
	far := space("far")
	r.run(r.own, `sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.disable_ipv6=0 net.ipv6.conf.all.forwarding=1
		ip link add cni0 type veth peer name eth0 netns `+r.pods.Name+`
		ip link add sally0 type veth peer name eth0 netns `+far.Name+`
		ip addr add `+n.home+n.bits+` dev cni0; ip link set cni0 up
		ip addr add `+n.away+n.bits+` dev sally0; ip link set sally0 up
		nft 'table `+n.family+` sally_node { chain c { type filter hook prerouting priority -150; `+n.family+` saddr `+n.selected+` ct mark set 0x100; }; }'`)
	r.run(r.pods, "ip link set eth0 up; ip addr add "+n.selected+n.bits+" dev eth0; ip addr add "+n.unselected+n.bits+" dev eth0; ip route add default via "+n.home)
	r.run(far, "ip link set eth0 up; ip addr add "+n.partner+n.bits+" dev eth0; ip route add default via "+n.away)
	err := far.Do(func() error {
		conn, err := net.ListenPacket("udp", net.JoinHostPort(n.partner, "9"))
		if err != nil {
			return err
		}
		t.Cleanup(func() { conn.Close() })
		go func() {
			b := make([]byte, 9)
			for {
				_, from, err := conn.ReadFrom(b)
				if err != nil {
					return
				}
				conn.WriteTo(b, from)
			}
		}()
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func (r *router) run(ns *netns.NS, script string) string {
	r.t.Helper()
	out, err := ns.Run("sh", "-ec", script)
	if err != nil {
		r.t.Fatal(err)
	}
	return out
}

// answered sends from a pod's address until there is an answer, or so many were not.
func (r *router) answered(from string, tries int) bool {
	r.t.Helper()
	answered := false
	err := r.pods.Do(func() error {
		conn, err := net.DialUDP("udp", &net.UDPAddr{IP: net.ParseIP(from)}, &net.UDPAddr{IP: net.ParseIP(r.partner), Port: 9})
		if err != nil {
			return err
		}
		defer conn.Close()
		for range tries {
			if _, err := conn.Write([]byte("?")); err != nil {
				return err
			}
			_ = conn.SetReadDeadline(time.Now().Add(50 * time.Millisecond))
			if _, err := conn.Read(make([]byte, 9)); err == nil {
				answered = true
				return nil
			}
		}
		return nil
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return answered
}

func (r *router) keep(wanted bool, vips ...netip.Addr) {
	r.t.Helper()
	if err := r.own.Do(func() error { return r.accepts.Keep(r.t.Context(), r.ipFamily, wanted, vips...) }); err != nil {
		r.t.Fatal(err)
	}
}

func (r *router) expect(when string, want bool) {
	r.t.Helper()
	tries := 6
	if want {
		tries = 600
	}
	if got := r.answered(r.selected, tries); got != want {
		r.t.Errorf("%s: the selected pod is answered: %t, want %t\n%s", when, got, want, r.run(r.own, r.rules(" -S")))
	}
	if r.answered(r.unselected, 2) {
		r.t.Errorf("%s: a pod that no table lets through is answered", when)
	}
}

func TestOnlyWhatOurTablesLetThroughPassesAPolicyOfDrop(t *testing.T) {
	for _, c := range []struct {
		network
		variants []variant
	}{
		{byIPv4, []variant{modern}}, {byIPv4, []variant{legacy}}, {byIPv4, []variant{modern, legacy}}, {byIPv6, []variant{modern, legacy}},
	} {
		t.Run(fmt.Sprint(c.family, c.variants), func(t *testing.T) {
			r := newRouter(t, c.network)
			all := func(rule string) {
				t.Helper()
				for _, v := range c.variants {
					r.run(r.own, r.program(v)+" "+rule)
				}
			}
			all("-P FORWARD DROP")
			all("-P INPUT DROP")
			if r.ipFamily == inet.IPv6 { // no host would find its neighbours
				all("-A INPUT -p icmpv6 --icmpv6-type neighbour-solicitation -j ACCEPT")
				all("-A INPUT -p icmpv6 --icmpv6-type neighbour-advertisement -j ACCEPT")
			}
			r.expect("before", false)
			r.keep(true)
			r.expect("with our rules", true)
			before := r.run(r.own, r.rules(" -S"))
			r.keep(true)
			if after := r.run(r.own, r.rules(" -S")); after != before {
				t.Errorf("kept again, the rules are other:\n%s\nthan before:\n%s", after, before)
			}
			// As a NetworkPolicy does, even when it comes later than our rules.
			all("-A FORWARD -s " + r.selected + " -j DROP")
			r.keep(true)
			r.expect("denied by another", false)
			all("-F FORWARD") // as a firewall that starts anew
			r.keep(true)
			r.expect("put back", true)
			r.keep(false)
			if left := r.run(r.own, r.rules("-save")); strings.Contains(left, "sally") {
				t.Errorf("with nothing to let through there is left:\n%s", left)
			}
			r.keep(true)
			if err := r.own.Do(RemoveAccepts); err != nil {
				t.Error(err)
			}
			if left := r.run(r.own, r.rules("-save")); strings.Contains(left, "sally") {
				t.Errorf("after the clean-up there is left:\n%s", left)
			}
		})
	}
}

// A host that lets everything pass gets no rule, and no table that it had not.
func TestAHostWithoutAFirewallStaysAsItIs(t *testing.T) {
	r := newRouter(t, byIPv4)
	r.keep(true)
	if got := r.run(r.own, "nft list tables; cat /proc/net/ip_tables_names"); strings.TrimSpace(got) != "table ip sally_node" {
		t.Errorf("there are now:\n%s", got)
	}
}

func TestTheRulesFollowTheFlags(t *testing.T) {
	r := newRouter(t, byIPv4)
	r.run(r.own, r.program(modern)+" -P INPUT DROP")
	r.keep(true)
	former := r.accepts.Tunnel.Port
	r.accepts.Tunnel.Port = 4999
	r.keep(true)
	if got := r.run(r.own, r.rules(" -S")); !strings.Contains(got, "--dport 4999 ") || strings.Contains(got, fmt.Sprintf("--dport %d ", former)) {
		t.Errorf("after a restart with --tunnel-port 4999 the rules are:\n%s", got)
	}
}

// The rules are checked every few seconds, on every node.
func TestRulesThatAreInPlaceAreCheckedWithoutIPTables(t *testing.T) {
	r := newRouter(t, byIPv4)
	r.run(r.own, "iptables-nft -P FORWARD DROP; iptables-nft -A FORWARD -m comment --comment theirs -i cni0 -j ACCEPT")
	r.keep(true)
	failing := t.TempDir()
	if err := os.Symlink("/bin/false", failing+"/iptables-nft"); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", failing+":"+os.Getenv("PATH"))
	r.keep(true)
	r.run(r.own, "nft add rule ip filter FORWARD drop")
	if err := r.own.Do(func() error { return r.accepts.Keep(t.Context(), inet.IPv4, true) }); err == nil {
		t.Error("iptables was not run, although another's rule is behind ours")
	}
}

// iptables cannot read a chain that has rules made by nft. Whether that chain drops our packets shows in the counters.
func TestAChainWithNativeRulesIsLeftAlone(t *testing.T) {
	r := newRouter(t, byIPv4)
	r.run(r.own, "nft 'table ip filter { chain FORWARD { type filter hook forward priority 0; policy drop; ct mark vmap { 0x100 : accept }; }; }'")
	r.keep(true)
	if !r.answered(r.selected, 1000) {
		t.Error("the host's own rule does not let the pod through")
	}
}
