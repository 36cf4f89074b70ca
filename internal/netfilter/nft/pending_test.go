package nft

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
)

// TestPendingNamesWhatIsMissing after others have taken it away.
func TestPendingNamesWhatIsMissing(t *testing.T) {
	netns.Test(t)
	ctx, a, table := context.Background(), applier(t), realTables(t)[0]
	table.Classifiers[0].DefaultTargets = table.Classifiers[0].Classes[0]
	pod := realTables(t)[0].Classifiers[0].Sources[0].Addr
	for line, want := range map[string]string{
		"flush chain ip sally_node marked-out":                                 "chain ip sally_node marked-out: rule",
		fmt.Sprintf("delete element ip sally_node routes-sources { %s }", pod): pod.String() + " is missing",
		"flush map ip sally_node routes-tcp":                                   classText(defaultClass),
		"flush ruleset":                                                        "table ip sally_node: is missing",
	} {
		if err := a.Apply(ctx, table); err != nil {
			t.Fatal(err)
		}
		nft(t, line)
		pending, err := a.Pending(ctx, table, []netip.Addr{pod})
		if err != nil {
			t.Fatal(err)
		}
		texts := make([]string, 0, len(pending))
		for _, p := range pending {
			texts = append(texts, p.String())
		}
		if !slices.ContainsFunc(texts, func(s string) bool { return strings.Contains(s, want) }) {
			t.Errorf("after %s pending is %q, want %q", line, texts, want)
		}
	}
}
