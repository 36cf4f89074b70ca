package fence

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
)

// withoutFamily gives a table a family that no kernel has. The kernel refuses it as it does one that it was built
// without.
func withoutFamily(t *testing.T, of *table) {
	family := of.Family
	of.Family = 4
	t.Cleanup(func() { of.Family = family })
}

func TestWithoutTheARPFamilyEveryInterfaceIsSilent(t *testing.T) {
	withoutFamily(t, &arpTable)
	s := stations(t, addr, "a", "b")
	a, b := s["a"], s["b"]
	a.Sh(t, "ip addr add 192.0.2.10/32 dev eth0; ip link add link eth0 name second type macvlan mode bridge; ip link set second up")
	// A macvlan's frames also pass the guard of eth0. Those of a second card do not.
	a.Bridge.Sh(t, "ip link add spare type veth peer name eth1 netns "+a.NS.Name+" && ip link set spare master br0 up")
	a.Sh(t, "sysctl net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth1.rp_filter=0; ip addr add 198.51.100.1/24 dev eth1; ip link set eth1 up")
	answers := func(when string, want bool) {
		t.Helper()
		if got := b.asks(t); (got != "") != want {
			t.Errorf("%s: %q answers", when, got)
		}
	}
	answers("without a fence", true)
	ethernet.Must(t, a.fence.Install(t.Context(), only, 10*time.Second))
	answers("installed", false)
	ethernet.Must(t, a.fence.Renew(only, 10*time.Second))
	answers("renewed", true)
	ethernet.Must(t, a.fence.Close(only))
	answers("closed", false)

	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- a.fence.Follow(ctx, slog.Default()) }()
	a.Sh(t, "ip link add link eth0 name third type macvlan mode bridge; ip link set third up; ip link add pod type veth peer name far")
	ethernet.Eventually(t, "the new interface is guarded", func() bool { return strings.Contains(a.Sh(t, "nft list ruleset"), `"third"`) })
	answers("with a new interface", false)
	cancel()
	ethernet.Must(t, await.From(t, ended))
	if rules := a.Sh(t, "nft list ruleset"); strings.Contains(rules, "table arp") || strings.Contains(rules, `"pod"`) {
		t.Error(rules)
	}

	a.Sh(t, "nft flush ruleset")
	ethernet.Must(t, a.fence.Repair(t.Context()))
	answers("mended", false)
	a.Sh(t, "nft flush ruleset")
	_ = a.fence.Renew(only, 10*time.Second) // fails without the tables
	ethernet.Must(t, a.fence.Repair(t.Context()))
	answers("mended after a lease began", true)
	ethernet.Must(t, a.fence.Close(only))
	ethernet.Must(t, a.fence.Remove())
	answers("removed", true)
}

func TestAKernelThatCannotFilterARPHoldsNoVIP(t *testing.T) {
	withoutFamily(t, &arpTable)
	withoutFamily(t, &guardTable)
	a := stations(t, addr, "a")["a"]
	err := a.fence.Install(t.Context(), only, time.Second)
	if err == nil || !strings.Contains(err.Error(), "CONFIG_NF_TABLES_ARP") || !strings.Contains(err.Error(), "CONFIG_NF_TABLES_NETDEV") {
		t.Errorf("Install: %v", err)
	}
	if err := a.fence.Renew(only, time.Second); err == nil {
		t.Error("the fence was opened")
	}
}
