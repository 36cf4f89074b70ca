package nft

import (
	"log/slog"
	"net"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// The encoder refuses the offsets that kernels before Linux 6.18 do.
func TestANameMatchesAtTheEndOfTheLongestQuery(t *testing.T) {
	netns.Test(t)
	const udpHeader, lastByte = 8, 8 + 12 + 254
	for _, domain := range []string{"a.io", "cloud.example", strings.Repeat("x", 40) + ".example"} {
		name := nf.QueryName{Name: domain}
		name.At = lastByte - len(name.Wire())
		a, err := New(slog.New(slog.DiscardHandler))
		if err != nil {
			t.Fatal(err)
		}
		match := nf.Match{Protocol: nf.Protocols{"udp"}, DNSQuery: &name}
		table := nf.Table{Name: "sally_test", Chains: []nf.Chain{{Name: "out", Hook: nf.OutputFilter, Rules: []nf.Rule{{Match: match, Action: nf.Drop{}}}}}}
		if err := a.Apply(t.Context(), table); err != nil {
			t.Fatal(err)
		}
		for asked, dropped := range map[string]bool{domain: true, strings.ToUpper(domain): true, "z" + domain[1:]: false} {
			c, err := net.Dial("udp", "127.0.0.1:53")
			if err != nil {
				t.Fatal(err)
			}
			_, err = c.Write(append(make([]byte, name.At-udpHeader), nf.QueryName{Name: asked}.Wire()...))
			if c.Close(); (err != nil) != dropped {
				t.Errorf("%s, by a rule for %s: %v", asked, domain, err)
			}
		}
	}
}
