package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

// A site with two machines: n1 and n2 carry the traffic, and n3 only votes.
func TestTwoGatewaysAndAVoterSurviveTheLossOfEither(t *testing.T) {
	t.Parallel()
	const voter = 3
	for _, elsewhere := range variants(1, []bool{false, true}) {
		t.Run(fmt.Sprintf("outside the VIP's network=%t", elsewhere), func(t *testing.T) {
			w := newWorld(t, lab.Options{
				Nodes: 4, GatewayNodes: []int{1, 2, voter}, TwoNetworks: elsewhere, GatewayArgs: []string{"--vote-only", lab.NodeName(voter)},
			})
			if elsewhere {
				_, err := w.Exec(lab.NodeName(voter), "ip", "link", "delete", "eth0")
				w.must(err)
			}
			w.begin()
			w.await(func() error {
				s := w.status(lab.Gateway, voter)
				if v := s.VIPs[0]; v.WhyIneligible != status.VoteOnly || len(v.Voters) != 3 || len(s.Problems) > 0 {
					return fmt.Errorf("the voter is barred by %q, hears %v, and has the problems %v", v.WhyIneligible, v.Voters, s.Problems)
				}
				return nil
			})
			stream, err := w.StartStream(selected(4), partner, time.Millisecond)
			w.must(err)
			for range 2 {
				holder := w.awaitHolder(1, 2)
				other := 3 - holder
				w.goesOn(stream)
				w.await(w.ready(lab.Gateway, other))
				w.must(w.gateway(holder).Kill())
				if next := w.awaitHolder(other, voter); next != other {
					t.Fatalf("n%d holds the VIP after n%d", next, holder)
				}
				w.goesOn(stream)
				_, err = w.StartGateway(holder)
				w.must(err)
				w.await(w.ready(lab.Gateway, holder))
			}
			if out, err := w.handOver(w.awaitHolder(1, 2), "--to", lab.NodeName(voter)); err == nil || !strings.Contains(out+err.Error(), "is not eligible") {
				t.Errorf("a handover to the voter says %q, %v", out, err)
			}
			w.must(w.gateway(voter).Kill())
			w.goesOn(stream)
			stream.Stop()
			w.noLeak()
		})
	}
}
