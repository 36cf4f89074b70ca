package replication

import (
	"context"
	"log/slog"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/gateway/replication/stream"
)

type noKernel struct{}

func (noKernel) Flows() ([]flows.Flow, error) { return nil, nil }
func (noKernel) Flush(context.Context) error  { return nil }
func (noKernel) Adopt([]flows.Change) error   { return nil }

// A standby whose kernel says nothing by itself has what the last holder told. What its kernel says
// since the VIP came is told to the others; anything before makes it another table.
func TestTellingFromTheMomentThatTheVIPCame(t *testing.T) {
	const came = 10 * time.Second
	credentials, err := stream.NewCredentials([][]byte{[]byte("key")})
	if err != nil {
		t.Fatal(err)
	}
	change := flows.Change{Op: flows.Put, Flow: flows.Flow{Key: flows.Key{
		Src: netip.MustParseAddr("10.244.1.10"), Dst: netip.MustParseAddr("203.0.113.5"), SrcPort: 1, DstPort: 443, Protocol: 6,
	}}}
	for _, c := range []struct {
		name     string
		say      func(*publisher)
		diverged bool
		told     uint64 // batches
	}{
		{"nothing", func(*publisher) {}, false, 0},
		{"what it was asked for", func(p *publisher) { p.add(change, true); p.publish(came - 1) }, false, 0},
		{"something since", func(p *publisher) { p.add(change, false); p.publish(came + 1) }, false, 1},
		{"something before", func(p *publisher) { p.add(change, false); p.publish(came - 1) }, true, 0},
		{"something long before", func(p *publisher) {
			for _, at := range []time.Duration{came - 5*time.Second, came + 1} {
				p.add(change, false)
				p.publish(at)
			}
		}, true, 1},
		{"more than was heard", (*publisher).markLost, true, 0},
		{"something before it agreed with the holder", func(p *publisher) {
			p.add(change, false)
			p.publish(came - 1)
			p.markLost()
			p.markSynced()
		}, false, 0},
	} {
		var p publisher
		c.say(&p)
		server := stream.NewServer(credentials, func() time.Duration { return 0 }, slog.New(slog.DiscardHandler))
		f := p.begin(came, func(diverged bool) *stream.Feed {
			if diverged != c.diverged {
				t.Errorf("the kernel said %s: another table %t", c.name, diverged)
			}
			return server.Lead("192.0.2.10", 2, flows.Position{Term: 1, Seq: 1}, !diverged, noKernel{})
		})
		if got := f.Position().Seq; got != c.told {
			t.Errorf("the kernel said %s: %d changes are told", c.name, got)
		}
		p.add(change, true) // of a holder everything counts
		p.publish(came + 2)
		if got := f.Position().Seq; got != c.told+1 {
			t.Errorf("the kernel said %s: %d changes are told after one more", c.name, got)
		}
		if p.end(); p.hasDiverged() {
			t.Errorf("the kernel said %s: who has told everything has another table", c.name)
		}
	}
}
