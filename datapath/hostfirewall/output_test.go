package hostfirewall

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
)

// sends reports whether a datagram of the router's own leaves it: the kernel tells the sender of one that OUTPUT drops.
func (r *router) sends(port uint16) (sent bool) {
	r.t.Helper()
	err := r.own.Do(func() error {
		conn, err := net.Dial("udp", net.JoinHostPort(r.partner, fmt.Sprint(port)))
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = conn.Write([]byte("?"))
		if sent = err == nil; errors.Is(err, unix.EPERM) {
			return nil
		}
		return err
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return sent
}

// Agents send pods' packets from the host itself, and gateways the replies.
func TestTheTunnelsPacketsLeaveAHostWhosePolicyIsDrop(t *testing.T) {
	for _, c := range []struct {
		network
		variant
		chain string
	}{
		{byIPv4, modern, "nftables table ip filter, chain OUTPUT, policy drop"}, {byIPv4, legacy, "iptables-legacy table filter, chain OUTPUT"},
		{byIPv6, modern, "nftables table ip6 filter, chain OUTPUT, policy drop"},
	} {
		t.Run(c.family+string(c.variant), func(t *testing.T) {
			r := newRouter(t, c.network)
			port := r.accepts.Tunnel.Port
			r.run(r.own, fmt.Sprintf("nft 'table %s sally_node { chain out { type filter hook output priority -300; udp dport %d notrack; }; }'", r.family, port))
			applier, err := nft.New(slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			if err := r.own.Do(func() error { return applier.Apply(t.Context(), Counting(r.accepts.Tunnel, r.ipFamily)) }); err != nil {
				t.Fatal(err)
			}
			if !r.sends(port) || r.lost(applier, netfilter.OutputFilter) != 0 {
				t.Error("without a firewall packets are lost")
			}
			program := r.program(c.variant)
			if r.ipFamily == inet.IPv6 { // no host would find its neighbours
				r.run(r.own, program+" -A OUTPUT -p icmpv6 -j ACCEPT")
			}
			r.run(r.own, program+" -P OUTPUT DROP")
			if r.sends(port) || r.lost(applier, netfilter.OutputFilter) != 1 {
				t.Errorf("%d packets are counted as lost, want 1", r.lost(applier, netfilter.OutputFilter))
			}
			err = r.own.Do(func() error {
				named, err := nft.DroppingChains(netfilter.OutputFilter)
				if named = append(named, LegacyChains(netfilter.OutputFilter)...); !slices.Equal(named, []string{c.chain}) {
					t.Errorf("named are %q, want %s", named, c.chain)
				}
				return err
			})
			if err != nil {
				t.Error(err)
			}
			r.keep(true)
			if !r.sends(port) || r.sends(9) {
				t.Errorf("the tunnel's packets alone are to leave:\n%s", r.run(r.own, program+" -S"))
			}
			r.run(r.own, program+" -A OUTPUT -p udp -j DROP") // later than our rules, and before them all the same
			if r.keep(true); r.sends(port) {
				t.Errorf("what another rule refuses leaves:\n%s", r.run(r.own, program+" -S"))
			}
			if err := r.own.Do(RemoveAccepts); err != nil {
				t.Error(err)
			}
			if left := r.run(r.own, r.rules("-save")); strings.Contains(left, "sally") {
				t.Errorf("after the clean-up there is left:\n%s", left)
			}
		})
	}
}

// Agents ask the VIPs for partners' names, and ping them to find the way's MTU.
func TestAHostWhosePolicyIsDropAsksTheVIPsAndNobodyElse(t *testing.T) {
	for _, n := range []network{byIPv4, byIPv6} {
		t.Run(n.family, func(t *testing.T) {
			r, vip := newRouter(t, n), netip.MustParseAddr(n.partner)
			r.accepts.HolderAPIPort = 7966
			program := r.program(modern)
			if r.ipFamily == inet.IPv6 { // no host would find its neighbours
				r.run(r.own, program+" -A OUTPUT -p icmpv6 ! --icmpv6-type echo-request -j ACCEPT")
			}
			r.run(r.own, program+" -P OUTPUT DROP")
			reaches := func() (byTCP, byPing bool) {
				_, errPing := r.own.Run("ping", "-c1", "-W0.2", n.partner)
				err := r.own.Do(func() error {
					_, err := net.DialTimeout("tcp", net.JoinHostPort(n.partner, "7966"), 200*time.Millisecond)
					return err
				})
				return errors.Is(err, unix.ECONNREFUSED), errPing == nil // nobody listens there
			}
			r.keep(true, vip)
			await.Until(t, func() error {
				if byTCP, byPing := reaches(); !byTCP || !byPing {
					return fmt.Errorf("the VIP is reached by TCP: %t, by ping: %t", byTCP, byPing)
				}
				return nil
			})
			handles := "nft -as list table " + r.family + " filter 2>/dev/null"
			before := r.run(r.own, handles)
			if r.keep(true, vip); r.run(r.own, handles) != before {
				t.Error("rules that are as wanted are made anew")
			}
			r.keep(true, vip.Next())
			if byTCP, byPing := reaches(); byTCP || byPing {
				t.Errorf("what is no VIP any more is reached by TCP: %t, by ping: %t", byTCP, byPing)
			}
		})
	}
}
