package nft

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// TestWhatIsOwnedStays has others do what takes a table away, or part of it.
func TestWhatIsOwnedStays(t *testing.T) {
	netns.Test(t)
	ctx, a := context.Background(), applier(t)
	a.Own()
	tables := realTables(t)
	apply := func(a *Applier) {
		t.Helper()
		for _, table := range tables {
			if err := a.Apply(ctx, table); err != nil {
				t.Fatal(err)
			}
		}
	}
	apply(a)
	nft(t, "add table ip others")
	list := func() string { return nft(t, "-s", "list", "ruleset") }
	before := list()
	for _, line := range []string{
		"delete table ip " + tables[0].Name, "flush table ip " + tables[1].Name, "flush chain ip " + tables[0].Name + " marked-out",
		"flush set ip " + tables[0].Name + " _peers", "add table ip " + tables[0].Name + " { flags dormant; }",
	} {
		if out, err := exec.Command("nft", strings.Fields(line)...).CombinedOutput(); err == nil {
			t.Errorf("nft %s is not refused: %s", line, out)
		}
		if after := list(); after != before {
			t.Errorf("nft %s changes the rules from\n%s\nto\n%s", line, before, after)
		}
	}
	nft(t, "flush ruleset")
	if after := list(); strings.Contains(after, "others") || strings.Count(after, "\n") < strings.Count(before, "\n")-3 {
		t.Errorf("flush ruleset leaves\n%s", after)
	}

	// It can still be changed by its owner, and does what it is told after all.
	for i := range 3 {
		tables[0].Sets[0].Addrs = tables[0].Sets[0].Addrs[:0:0]
		for n := range i {
			tables[0].Sets[0].Addrs = append(tables[0].Sets[0].Addrs, netip.AddrFrom4([4]byte{192, 0, 2, byte(n)}))
		}
		tables[1].Chains = append(tables[1].Chains, nf.Chain{Name: fmt.Sprintf("more-%d", i)})
		apply(a)
		if pending, err := a.Pending(ctx, tables[0], nil); err != nil || len(pending) > 0 {
			t.Errorf("pending %v, %v", pending, err)
		}
	}

	// Who comes after a process that has died goes on with what it left.
	for _, table := range tables {
		_ = a.mirror(wire.Table{Family: ipv4, Name: table.Name}).conn.Close()
	}
	left := now(t)
	b := applier(t)
	b.Own()
	apply(b)
	if got := now(t); got != left+uint32(len(tables)) {
		t.Errorf("%d transactions of the next process, want one for each table, to own it", got-left)
	}
	nft(t, "flush ruleset")
	if after := list(); strings.Count(after, "table ip sally") != len(tables) {
		t.Errorf("flush ruleset leaves\n%s", after)
	}
}

// TestTwoProgramsShareATable that is the same for both: one of them owns it, and the other has nothing to say.
func TestTwoProgramsShareATable(t *testing.T) {
	netns.Test(t)
	table := realTables(t)[0]
	var said strings.Builder
	for range 2 {
		a, err := New(slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelWarn})))
		if err != nil {
			t.Fatal(err)
		}
		a.Own()
		for range 2 {
			if err := a.Apply(context.Background(), table); err != nil {
				t.Error(err)
			}
		}
	}
	if said.Len() > 0 {
		t.Error(said.String())
	}
}

func TestTwoProgramsThatFillATableAtOnceWriteEachRuleOnce(t *testing.T) {
	netns.Test(t)
	table, first, second := realTables(t)[0], applier(t), applier(t)
	second.commit = func(c *wire.Conn, tx *wire.Transaction) error { // the first acts between the second's read and its write
		if err := first.Apply(t.Context(), table); err != nil {
			t.Error(err)
		}
		return c.Commit(tx)
	}
	if err := second.Apply(t.Context(), table); err != nil {
		t.Fatal(err)
	}
	if pending, err := first.Pending(t.Context(), table, nil); err != nil || len(pending) > 0 {
		t.Errorf("pending %v, %v", pending, err)
	}
}

// TestATableOfBeforeIsReplaced takes over one of a release whose tables had no owners. Its counters
// go on.
func TestATableOfBeforeIsReplaced(t *testing.T) {
	netns.Test(t)
	ctx, table := context.Background(), realTables(t)[0]
	nft(t, "add table ip "+table.Name+" { counter _strayed { packets 7 bytes 700; }; }")
	if err := applier(t).Apply(ctx, table); err != nil {
		t.Fatal(err)
	}
	a := applier(t)
	a.Own()
	if err := a.Apply(ctx, table); err != nil {
		t.Fatal(err)
	}
	if c, err := a.Counters(ctx, table.Name); err != nil || c["strayed"] != (nf.Counts{Packets: 7, Bytes: 700}) {
		t.Errorf("counters %v, %v", c, err)
	}
	nft(t, "flush ruleset")
	if after := nft(t, "list tables"); after != "table ip "+table.Name+"\n" {
		t.Errorf("flush ruleset leaves %q", after)
	}
	if pending, err := a.Pending(ctx, table, nil); err != nil || len(pending) > 0 {
		t.Errorf("pending %v, %v", pending, err)
	}
	if err := a.Remove(ctx, table.Name, inet.IPv4); err != nil {
		t.Error(err)
	}
	if after := nft(t, "list tables"); after != "" {
		t.Errorf("Remove leaves %q", after)
	}
}

// An interrupted replacement leaves a stand-in that cannot have an owner.
func TestALeftOverStandInDoesNotLockTheOwnerOut(t *testing.T) {
	netns.Test(t)
	ctx, a := context.Background(), applier(t)
	a.Own()
	nft(t, "add table ip6 sally_test"+standInSuffix)
	four := nf.Table{Name: "sally_test", Chains: []nf.Chain{{Name: "first"}}}
	changed := nf.Table{Name: "sally_test", Chains: []nf.Chain{{Name: "second"}}}
	for _, table := range []nf.Table{four, {Name: "sally_test", Family: inet.IPv6}, changed} {
		if err := a.Apply(ctx, table); err != nil {
			t.Fatal(err)
		}
	}
	if tables := nft(t, "list", "tables"); strings.Contains(tables, standInSuffix) {
		t.Errorf("the stand-in is still there:\n%s", tables)
	}
}

func TestATransientTableResistsAFlushAndEndsWithItsApplier(t *testing.T) {
	netns.Test(t)
	ctx, plain := context.Background(), applier(t)
	a, table := plain.transient(), realTables(t)[0]
	for _, by := range []*Applier{plain, a} { // the first leaves a table of that name without an owner
		if err := by.Apply(ctx, table); err != nil {
			t.Fatal(err)
		}
	}
	nft(t, "flush ruleset")
	if tables := nft(t, "list tables"); !strings.Contains(tables, table.Name) {
		t.Fatalf("flush ruleset leaves %q", tables)
	}
	for _, m := range a.mirrors {
		if err := m.conn.Close(); err != nil {
			t.Fatal(err)
		}
	}
	if tables := nft(t, "list tables"); strings.Contains(tables, table.Name) {
		t.Errorf("the applier leaves %q", tables)
	}
}
