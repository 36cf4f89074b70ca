package gateway

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
)

// Gateway a has restarted, and b holds both VIPs.
func TestABadRolloutStopsAtTheFirstGateway(t *testing.T) {
	const one, two = "192.0.2.10", "192.0.2.11"
	type rollout struct {
		vips          []string // of a; nil: both
		changed       bool     // a has other settings for the second VIP than b
		barred        []string
		faults        cluster.Faults // of a
		shared        bool           // b has them too
		together      bool           // b has started with a
		unused        bool           // no route has the second VIP
		voteOnly      bool
		justRestarted bool
	}
	for name, test := range map[string]struct {
		rollout
		want string
	}{
		"a good rollout":                      {rollout{changed: true}, "<nil>"},
		"no VIP can be held":                  {rollout{barred: []string{one, two}}, "can hold no VIP: " + one + ": no eth9"},
		"right after the start":               {rollout{barred: []string{one, two}, justRestarted: true}, "only just met"},
		"a voter":                             {rollout{barred: []string{one, two}, changed: true, voteOnly: true}, "<nil>"},
		"a typo in one VIP's interface":       {rollout{barred: []string{two}, changed: true}, "--vip " + two + " differs from that of gateway b"},
		"a host that lacks one VIP's network": {rollout{barred: []string{two}}, "<nil>"},
		"a first installation":                {rollout{barred: []string{two}, changed: true, together: true}, "<nil>"},
		"a typo in one VIP's address":         {rollout{vips: []string{one}}, "--vip lacks " + two},
		"a free VIP is removed":               {rollout{vips: []string{one}, unused: true}, "<nil>"},
		"a VIP is being added":                {rollout{vips: []string{one}, together: true}, "<nil>"},
		"new settings that impair":            {rollout{changed: true, faults: cluster.NextHop}, "is impaired"},
		"new settings and a shared fault":     {rollout{changed: true, faults: cluster.Routing, shared: true}, "<nil>"},
		"an impaired host":                    {rollout{faults: cluster.Routing}, "<nil>"},
	} {
		timing, now := election.Profiles["default"], time.Hour
		cfg := election.Config{ID: "b", Incarnation: 1, Replicas: 3, Voters: []string{"a", "b", "c"}, Timing: timing, VIPs: []string{one, two}, Digests: map[string]uint64{one: 1, two: 2}}
		machines := map[string]*election.Machine{}
		var deliver func(from string, r election.Ready)
		deliver = func(from string, r election.Ready) {
			for _, out := range r.Send {
				for _, id := range cfg.Voters {
					if m := machines[id]; m != nil && id != from && (out.To == "" || out.To == id) {
						deliver(id, m.Step(now, out.Message))
					}
				}
			}
		}
		start := func(id string, barred []string, faults cluster.Faults) {
			cfg.ID = id
			m, err := election.New(cfg, now)
			if err != nil {
				t.Fatal(err)
			}
			machines[id] = m
			for _, vip := range barred {
				deliver(id, m.SetEligible(now, vip, false, "no eth9"))
			}
			deliver(id, m.SetFaults(now, two, faults))
		}
		run := func(d time.Duration) {
			for end := now + d; now < end; now += time.Millisecond {
				for _, id := range cfg.Voters {
					if m := machines[id]; m != nil && now >= m.Next() {
						deliver(id, m.Tick(now))
					}
				}
			}
		}
		start("b", nil, map[bool]cluster.Faults{true: test.faults}[test.shared])
		start("c", []string{one, two}, 0)
		run(map[bool]time.Duration{true: time.Second, false: 4 * time.Second}[test.together])
		if test.vips != nil {
			cfg.VIPs = test.vips
		}
		if test.changed {
			cfg.Digests = map[string]uint64{one: 1, two: 3}
		}
		start("a", test.barred, test.faults)
		run(map[bool]time.Duration{true: timing.Lease / 2, false: time.Second}[test.justRestarted])

		routes := []cluster.Route{{Name: "payments", VIPs: []netip.Addr{netip.MustParseAddr(map[bool]string{true: one, false: two}[test.unused])}}}
		a := machines["a"]
		if got := fmt.Sprint(canTakeOver(a.Status(), a.Compare(), routes, test.voteOnly)); !strings.Contains(got, test.want) {
			t.Errorf("%s: readiness is %s, want %s", name, got, test.want)
		}
	}
}

func TestOneVIPWithoutAHolderMakesAtMostOneGatewayUnready(t *testing.T) {
	all, alone := []string{"a", "b", "c"}, []string{"a"}
	held := election.Status{VIP: "192.0.2.10", Holder: "b", Role: election.Standby}
	barred := election.Status{VIP: "192.0.2.11", Role: election.Ineligible, Why: "eth1: no carrier"}
	added := barred
	added.SomeVoterLacks = true
	elects := election.Status{VIP: "192.0.2.11", Role: election.Candidate}
	for name, test := range map[string]struct {
		states   []election.Status
		voters   []string
		wasReady bool
		want     string
	}{
		"a tenant's switch fails":                 {[]election.Status{held, barred}, all, true, "<nil>"},
		"a restart meanwhile":                     {[]election.Status{held, barred}, all, false, "<nil>"},
		"the first gateway with a wrong new VIP":  {[]election.Status{held, added}, all, true, "<nil>"},
		"the second gateway with a wrong new VIP": {[]election.Status{held, added}, all, false, "cannot hold it: eth1: no carrier"},
		"a failover of one VIP":                   {[]election.Status{held, elects}, all, true, "<nil>"},
		"the first election":                      {[]election.Status{held, elects}, all, false, "the election is in progress"},
		"no VIP has a holder":                     {[]election.Status{barred}, all, true, "cannot hold it"},
		"no quorum":                               {[]election.Status{held, barred}, alone, true, "1 of the 2 voters"},
	} {
		for i := range test.states {
			test.states[i].Recent = test.voters
			test.states[i].Quorum = 2
		}
		if got := fmt.Sprint(missingHolderError(test.states, test.wasReady)); !strings.Contains(got, test.want) {
			t.Errorf("%s: readiness is %s, want %s", name, got, test.want)
		}
	}
}

func TestAMistypedNodeStopsOnlyItsOwnRollout(t *testing.T) {
	const shared, tenant = "192.0.2.10", "192.0.2.11"
	mistyped := func(addr netip.Addr) error {
		if addr.String() == tenant {
			return errors.New("no match")
		}
		return nil
	}
	held := election.Status{VIP: shared, Holder: "b"}
	for name, test := range map[string]struct {
		states []election.Status
		unlike []string
		stops  bool
	}{
		"a changed VIP":         {[]election.Status{held, {VIP: tenant, Holder: "b"}}, []string{tenant}, true},
		"an added VIP":          {[]election.Status{held, {VIP: tenant, SomeVoterLacks: true}}, nil, true},
		"an install's only VIP": {[]election.Status{{VIP: tenant}}, nil, true},
		"a label that was lost": {[]election.Status{held, {VIP: tenant}}, nil, false},
		"another VIP's change":  {[]election.Status{held, {VIP: tenant}}, []string{shared}, false},
	} {
		if err := checkNodeSelectors(test.states, election.Comparison{OtherSettings: test.unlike}, mistyped); (err != nil) != test.stops {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestAnExcludedGatewayOwesAVIPOnlyItsVote(t *testing.T) {
	const tenant = "192.0.2.11"
	for name, test := range map[string]struct {
		role   election.Role
		recent []string
		ready  bool
	}{
		"in a quorum":      {election.Ineligible, []string{"a", "b"}, true},
		"without a quorum": {election.Ineligible, []string{"a"}, false},
		"without a vote":   {election.Abstaining, []string{"a", "b"}, false},
	} {
		states := []election.Status{{VIP: tenant, Role: test.role, Recent: test.recent, Quorum: 2}}
		states, seniors := withoutExcludedVIPs(states, election.Comparison{OtherSettings: []string{tenant}}, func(netip.Addr) bool { return true })
		if err := errors.Join(canTakeOver(states, seniors, nil, false), missingHolderError(states, false)); (err == nil) != test.ready {
			t.Errorf("%s: %v", name, err)
		}
	}
}
