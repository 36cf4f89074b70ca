package nft

import (
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
	nf "github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// What a kernel without it says is had from what no kernel has.
func TestMissingNamesWhatTheKernelHasNot(t *testing.T) {
	netns.Test(t)
	a := applier(t)
	before := now(t)
	for _, f := range []family{ipv4, ipv6} {
		got, err := withConn(func(c *wire.Conn) ([]string, error) {
			return missing(c, f, append(features(f),
				feature{option: "an unknown set", hook: nf.ForwardFilter, rule: wire.Set{Name: "unknown"}.Has(wire.Mark)},
				feature{option: "more of it", basis: "an unknown set", hook: nf.ForwardFilter, rule: wire.Set{Name: "unknown"}.Has(wire.Mark)}))
		})
		if err != nil || !slices.Equal(got, []string{"an unknown set"}) {
			t.Errorf("%s: %q, %v", f, got, err)
		}
	}
	if missing, err := a.Missing(t.Context()); err != nil || len(missing) > 0 {
		t.Errorf("%q, %v", missing, err)
	}
	if tables := nft(t, "list", "tables"); strings.Contains(tables, trialTable(ipv4).Name) || now(t) != before {
		t.Errorf("something was committed:\n%s", tables)
	}
}
