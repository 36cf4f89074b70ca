package nft

import (
	"context"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// TestOthersChangesAreTold and nothing else is: neither our own, nor those of other tables.
func TestOthersChangesAreTold(t *testing.T) {
	netns.Test(t)
	ctx, a, table := context.Background(), applier(t), realTables(t)[0]
	told, ended := make(chan string, 100), make(chan error, 1)
	f := a.follower(func(t wire.Table) { told <- "table " + t.String() }, table.Name)
	sock, err := f.Open()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() { ended <- f.Follow(ctx, sock) }()
	apply := func() {
		t.Helper()
		if err := a.Apply(ctx, table); err != nil {
			t.Fatal(err)
		}
	}
	apply()
	for _, line := range []string{
		"flush chain ip " + table.Name + " marked-out", "flush set ip " + table.Name + " _peers", "delete table ip " + table.Name, "flush ruleset",
	} {
		table.Sets[0].Addrs = nil
		apply()
		table.Sets[0].Addrs = realTables(t)[0].Sets[0].Addrs
		apply()
		nft(t, "add table ip beside")
		nft(t, "delete table ip beside")
		if len(told) > 0 {
			t.Errorf("told of %s without need", await.From(t, told))
		}
		nft(t, line)
		if what := await.From(t, told); what != "table ip "+table.Name {
			t.Errorf("after %s told of %s", line, what)
		}
		apply()
	}
	cancel()
	if err := await.From(t, ended); err != nil {
		t.Error(err)
	}
	if len(told) > 0 {
		t.Errorf("told of %s at the end", await.From(t, told))
	}
}
