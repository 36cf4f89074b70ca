package nft

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

var (
	keptTable = wire.Table{Family: wire.IPv4, Name: "sally_kept"}
	blocked   = wire.Set{Name: "blocked", Key: []wire.Type{wire.IPv4.AddrType()}}
)

func tableReconciler(t *testing.T) *TableReconciler {
	t.Helper()
	k, err := NewTableReconciler()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = k.Close() })
	return k
}

// keep keeps a table that drops the packets from one address, and reports whether it was replaced.
func keep(t *testing.T, k *TableReconciler, from string) bool {
	t.Helper()
	var tx wire.Transaction
	tx.ReplaceTable(keptTable)
	tx.AddCounter(keptTable, "dropped", wire.Counts{})
	tx.AddSet(keptTable, blocked)
	tx.AddElements(keptTable, blocked, wire.Element{Key: wire.Addr(netip.MustParseAddr(from))})
	tx.AddChain(keptTable, "in", wire.Filter(unix.NF_INET_LOCAL_IN, 0))
	tx.AddRule(keptTable, "in", "", blocked.Has(wire.IPv4.Src()), wire.Count("dropped"), wire.Drop)
	replaced, err := k.Keep(&tx)
	if err != nil {
		t.Fatal(err)
	}
	return replaced
}

func TestATableReconcilerUndoesEveryChange(t *testing.T) {
	netns.Test(t)
	k := tableReconciler(t)
	keep(t, k, "192.0.2.1")
	whole := nft(t, "list ruleset")
	for _, damage := range []string{
		"flush ruleset",
		"flush table %s",
		"add table %s { flags dormant; }",
		"delete chain %s in",
		"add chain %s in { policy drop; }",
		"add chain %s other { counter; }",
		"add set %s other { type mark; }",
		"insert rule %s in accept",
		"replace rule %s in handle HANDLE accept",
		"flush set %s blocked",
		"add element %s blocked { 192.0.2.2 }",
	} {
		if keep(t, k, "192.0.2.1") || len(k.Pending()) > 0 {
			t.Fatalf("an intact table was replaced, or has pending %v", k.Pending())
		}
		handle := regexp.MustCompile(`drop .*handle (\d+)`).FindStringSubmatch(nft(t, "--handle", "list ruleset"))[1]
		damage = strings.NewReplacer("%s", keptTable.String(), "HANDLE", handle).Replace(damage)
		nft(t, damage)
		if len(k.Pending()) == 0 {
			t.Errorf("nothing is pending after %s", damage)
		}
		keep(t, k, "192.0.2.1")
		if got := nft(t, "list ruleset"); got != whole {
			t.Errorf("after %s, the ruleset is\n%s", damage, got)
		}
	}
}

func TestATableReconcilerChangesElementsInPlaceAndKeepsCounts(t *testing.T) {
	netns.Test(t)
	nft(t, fmt.Sprintf("add table %s { counter dropped { packets 7 bytes 700; }; }", keptTable))
	k := tableReconciler(t)
	keep(t, k, "192.0.2.1")
	if keep(t, k, "192.0.2.2") {
		t.Error("the table was replaced for one element")
	}
	for addr, present := range map[string]bool{"192.0.2.2": false, "192.0.2.3": true} {
		err := k.SetElement(keptTable, blocked, wire.Element{Key: wire.Addr(netip.MustParseAddr(addr))}, present)
		if err != nil || len(k.Pending()) > 0 {
			t.Errorf("setting %s: %v, and pending is %v", addr, err, k.Pending())
		}
	}
	if got := nft(t, "list ruleset"); !strings.Contains(got, "{ 192.0.2.3 }") || !strings.Contains(got, "packets 7 bytes 700") {
		t.Errorf("the ruleset is\n%s", got)
	}
}

func TestATableReconcilerReportsChangesByOthers(t *testing.T) {
	netns.Test(t)
	k := tableReconciler(t)
	keep(t, k, "192.0.2.1")
	told := make(chan string, 10)
	follower := k.follower(slog.Default(), func(what string) { told <- what })
	socket, err := follower.Open()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- follower.Follow(ctx, socket) }()
	keep(t, k, "192.0.2.2")
	nft(t, "add table ip beside")
	nft(t, "flush table", keptTable.String())
	if what := await.From(t, told); what != "table ip sally_kept" {
		t.Errorf("the reconciler reports %q", what)
	}
	cancel()
	if err := await.From(t, ended); err != nil {
		t.Error(err)
	}
}

func TestAnOwnedTableSurvivesAFlushAndItsOwner(t *testing.T) {
	netns.Test(t)
	first := tableReconciler(t)
	if !supportsTableFlag(first.Conn, wire.Persist) {
		t.Skip("needs Linux 6.9")
	}
	first.Own()
	keep(t, first, "192.0.2.1")
	nft(t, "flush ruleset")
	_ = first.Close()
	if got := nft(t, "list tables"); !strings.Contains(got, keptTable.Name) {
		t.Fatalf("the tables are %q", got)
	}
	if !keep(t, tableReconciler(t), "192.0.2.1") { // as a release that owns nothing does
		t.Error("the table was not replaced")
	}
	if nft(t, "flush ruleset"); nft(t, "list tables") != "" {
		t.Error("the table still has an owner")
	}
}
