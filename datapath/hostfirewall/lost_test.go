package hostfirewall

import (
	"log/slog"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
)

// lost is how many packets others have dropped at the hook.
func (r *router) lost(applier *nft.Applier, at netfilter.Hook) (n uint64) {
	r.t.Helper()
	err := r.own.Do(func() error {
		counts, err := applier.Counters(r.t.Context(), CountingName)
		n, _ = Dropped(counts, at)
		return err
	})
	if err != nil {
		r.t.Fatal(err)
	}
	return n
}

func TestWhatOthersDropIsCountedAndTheirChainsNamed(t *testing.T) {
	r := newRouter(t, byIPv4)
	applier, err := nft.New(slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	lost := func() uint64 { return r.lost(applier, netfilter.ForwardFilter) }
	table := netfilter.Table{Name: CountingName, Chains: []netfilter.Chain{
		{Name: "forward", Hook: netfilter.ForwardMangle, Rules: []netfilter.Rule{{Match: netfilter.Match{Out: "sally0"}, Action: netfilter.Goto{Chain: "out"}}}},
		{Name: "out"}, {Name: "postrouting", Hook: netfilter.PostroutingBefore},
	}}
	CountTunnelled(&table, r.accepts.Tunnel, true, "")
	if err := r.own.Do(func() error { return applier.Apply(t.Context(), table) }); err != nil {
		t.Fatal(err)
	}
	if !r.answered(r.selected, 600) || lost() != 0 {
		t.Errorf("%d packets are lost without a firewall", lost())
	}
	// The host's own packets with a ct mark, such as its ICMP errors, must hide no loss.
	r.run(r.own, "nft 'table ip own { chain out { type filter hook output priority 0; ct mark set 0x100; }; }'")
	r.run(r.own, "bash -c 'for i in {1..99}; do echo >/dev/udp/"+r.partner+"/9; done'")
	// What iptables accepts, another table may still drop.
	r.run(r.own, "nft 'table inet theirs { chain fw { type filter hook forward priority 0; policy drop; }; chain in { type filter hook input priority 0; }; }'")
	r.keep(true)
	r.expect("with a firewall by nftables", false)
	if lost() == 0 {
		t.Error("no packet is counted as lost")
	}
	for _, c := range []struct {
		rule string
		at   netfilter.Hook
		want []string
	}{
		{"add table inet theirs", netfilter.ForwardFilter, []string{"nftables table inet theirs, chain fw, policy drop"}},
		{"add table inet theirs", netfilter.InputFilter, nil},
		{"add rule inet theirs in tcp dport 1 reject", netfilter.InputFilter, []string{"nftables table inet theirs, chain in, policy accept"}},
		{"flush chain inet theirs in; add rule inet theirs in tcp dport 1 drop", netfilter.InputFilter, []string{"nftables table inet theirs, chain in, policy accept"}},
		{"flush chain inet theirs in; add rule inet theirs in tcp dport 1 accept", netfilter.InputFilter, nil},
	} {
		r.run(r.own, "nft '"+c.rule+"'")
		err := r.own.Do(func() error {
			got, err := nft.DroppingChains(c.at)
			if !slices.Equal(got, c.want) {
				t.Errorf("after %q: %q, want %q", c.rule, got, c.want)
			}
			return err
		})
		if err != nil {
			t.Error(err)
		}
	}
}
