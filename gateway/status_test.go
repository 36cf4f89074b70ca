package gateway

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/gateway/replication"
	"github.com/sallyport/sallyport/vip"
)

// Whoever restarts one gateway after the other goes on when this one is ready: it is to have the holder's connections by then.
// A holder that it cannot follow does not keep it from being ready for ever.
func TestAStandbyIsReadyOnceItFollowed(t *testing.T) {
	netns.Test(t)
	one := vip.VIP{Addr: netip.MustParseAddr("192.0.2.10")}
	name, timing := one.Addr.String(), election.Profiles["default"]
	machine, err := election.New(election.Config{ID: "a", Incarnation: 1, Replicas: 3, Timing: timing, VIPs: []string{name}}, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, now := range []time.Duration{time.Minute, time.Minute + time.Second} {
		machine.Step(now, election.Message{
			From: "b", Incarnation: 2, Replicas: 3, Timing: timing, Voters: []string{"a", "b"}, VIPs: []string{name},
			Entries: []election.Entry{{Kind: election.Heartbeat, VIP: name, Term: 1, Sent: now}},
		})
	}
	r := &Gateway{cfg: Config{Gossip: gossip.Config{Name: "a"}}, started: time.Now()}
	routes := []tunnel.PolicyRoute{{Remote: tunnel.Remote{VIP: one.Addr}}}
	if r.mirror, err = replication.New(replication.Config{Name: "a", Keys: [][]byte{make([]byte, 32)}, PolicyRoutes: routes}, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	if err := r.checkFollowsHolders(machine.Status(), false); err == nil || !strings.Contains(err.Error(), "the connections of VIP "+name+" are still being replicated from gateway b") {
		t.Errorf("without the connections: %v", err)
	}
	r.started = time.Now().Add(-replicationWait)
	if err := r.checkFollowsHolders(machine.Status(), false); err != nil {
		t.Errorf("long after the start: %v", err)
	}
}
