package main

import (
	"errors"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/status"
)

// What is printed in the first seconds tells what is awaited.
func TestStatusOfTheFirstSeconds(t *testing.T) {
	age := 90.0
	for _, c := range []struct {
		name      string
		status    status.Status
		want, not string
	}{
		{"no view", status.Status{}, "has been loaded from --source yet, and none was saved", "using the saved cluster state"},
		{"saved view", status.Status{ViewAgeSeconds: &age}, "using the saved cluster state, 1m30s old", "No cluster state"},
		{"first view", status.Status{Live: true}, "still being applied", "is unavailable"},
		{"all well", status.Status{Live: true, Apply: status.Apply{Done: true}}, "No problems", "cluster state"},
		{"alone", status.Status{Program: "gateway", Live: true, VIPs: []status.VIP{{Replicas: 3, Voters: []string{"n1"}, WhyIneligible: "eth0 is down"}}},
			"eth0 is down; no quorum: 2 of the 3 gateways must reach each other", "is unavailable"},
		{"electing", status.Status{Program: "gateway", Live: true, VIPs: []status.VIP{{Replicas: 3, Voters: []string{"n1", "n2"}}}}, "nobody", "must reach"},
	} {
		t.Run(c.name, func(t *testing.T) {
			var out strings.Builder
			if err := printStatus(&out, c.status, time.Now()); err != nil {
				t.Fatal(err)
			}
			if !strings.Contains(out.String(), c.want) || strings.Contains(out.String(), c.not) {
				t.Errorf("want %q and not %q:\n%s", c.want, c.not, &out)
			}
		})
	}
}

// wellGateway holds the VIP, and all is well with it.
func wellGateway() status.Status {
	return status.Status{
		Program: "gateway", Name: "gw-0", Node: "n1", Live: true, Apply: status.Apply{Done: true},
		VIPs: []status.VIP{{
			Addr: netip.MustParseAddr("192.0.2.10"), Holder: "gw-0", Held: true, Replicas: 2, Voters: []string{"gw-0", "gw-1"},
			Replication: &status.Replication{Standbys: []status.Standby{{Name: "gw-1", InSync: true}}},
		}},
	}
}

const (
	allWell = "\nNo problems.\n"
	// wellAlone is the word of one program, which does not know how the others are.
	wellAlone = "\nNo problems of the gateway on n1. "
)

func TestNothingWrongStandsBesideNoProblems(t *testing.T) {
	for _, c := range []struct {
		name  string
		spoil func(s *status.Status)
		want  string
	}{
		{"all well", func(*status.Status) {}, wellAlone + "Other hosts were not queried: to check them, run sallyport doctor --http ssh://HOST,ssh://HOST\n"},
		{"a refused table", func(s *status.Status) { s.Apply = status.Apply{Error: "table: not supported"} },
			"1 problem:\n  [applied] [apply-fails] gateway: the rules could not be applied: table: not supported: fix the cause"},
		{"the first view", func(s *status.Status) { s.Apply.Done = false }, "gateway: the first rules are still being applied"},
		{"no view", func(s *status.Status) { s.Live = false }, "gateway: has no cluster state yet"},
		{"a stale view", func(s *status.Status) { age := 90.0; s.Live, s.ViewAgeSeconds = false, &age }, "gateway: uses its saved cluster state"},
		{"no holder", func(s *status.Status) {
			s.VIPs[0].Held, s.VIPs[0].Holder, s.VIPs[0].WhyIneligible = false, "", "eth0 is down"
		},
			"VIP 192.0.2.10: no gateway that answers holds it: n1: eth0 is down"},
		{"no quorum", func(s *status.Status) { s.VIPs[0].Held, s.VIPs[0].Holder, s.VIPs[0].Voters = false, "", nil }, "VIP 192.0.2.10: has no holder and no quorum: at most 0 of 2"},
		{"a gateway that is away", func(s *status.Status) { s.VIPs[0].Replicas = 3 }, "VIP 192.0.2.10: 2 of 3 gateways are reachable"},
		{"the same on a standby", func(s *status.Status) {
			s.VIPs[0].Held, s.VIPs[0].Holder, s.VIPs[0].Replicas, s.VIPs[0].Replication = false, "gw-1", 3, nil
		}, "VIP 192.0.2.10: 2 of 3 gateways are reachable"},
		{"a partner that does not answer", func(s *status.Status) {
			s.Notes = []cluster.Problem{{Reason: cluster.OneFamily}, {Object: cluster.KindRoute.Named("payments"), Reason: cluster.Unanswered, Effect: cluster.Drop, Message: "nothing comes back"}}
		}, "No problems here, but some traffic gets no reply:\nnote: [Unanswered] EgressRoute payments: nothing comes back"},
		{"a setting that lets pods bypass the VIP", func(s *status.Status) {
			s.Notes = []cluster.Problem{{Object: cluster.KindInterface.Named("eth0"), Reason: cluster.Misconfigured, Effect: cluster.Bypass}}
		}, "some pods may use the node's IP:\nnote: [Misconfigured] interface eth0"},
		{"no standby", func(s *status.Status) { s.VIPs[0].Replication.Standbys = nil }, "VIP 192.0.2.10: no standby has its connections"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := wellGateway()
			c.spoil(&s)
			var out strings.Builder
			if err := printStatus(&out, s, time.Now()); err != nil {
				t.Fatal(err)
			}
			if text := out.String(); !strings.Contains(text, c.want) || strings.Contains(text, allWell) || strings.Contains(text, wellAlone) != strings.HasPrefix(c.want, wellAlone) {
				t.Errorf("want %q:\n%s", c.want, text)
			}
		})
	}
}

func TestNothingWrongInAClusterStandsBesideNoProblems(t *testing.T) {
	for _, c := range []struct {
		name  string
		spoil func(o *survey.Overview)
		want  string
	}{
		{"all well", func(*survey.Overview) {}, allWell},
		{"a gateway that does not answer", func(o *survey.Overview) {
			o.Gateways[0] = survey.Member{Program: "gateway", Pod: "gw-0", Problem: "does not answer: refused"}
		},
			"gateway /gw-0 on no node: does not answer: refused"},
		{"an agent that is not ready", func(o *survey.Overview) { o.Agents[0].Ready, o.Agents[0].Problem = false, "its readiness probe fails" }, "its readiness probe fails"},
		{"no gateways", func(o *survey.Overview) {
			o.Gateways = nil
			o.ExpectedGateways = 3
			o.Agents[0].Problem = "its readiness probe fails"
			o.Problems = []cluster.Problem{cluster.NoGatewayRuns.On(survey.WholeInstallation, "no gateway runs")}
		}, "0 of 3 gateways ready\n1 of 1 agents ready\n2 problems:\n  [Misconfigured] [no-gateway-runs] Sallyport: no gateway runs"},
		{"no holder", func(o *survey.Overview) { o.Gateways[0].Status.VIPs[0].Held = false }, "VIP 192.0.2.10: no gateway that answers holds it"},
		{"a route that is not ready", func(o *survey.Overview) { o.Routes[0].Ready = "False" }, "EgressRoutes that are not ready: payments"},
		{"a route that nobody has looked at", func(o *survey.Overview) { o.Routes[0].Message = "its current spec has not been processed yet" }, "not ready"},
	} {
		t.Run(c.name, func(t *testing.T) {
			gateway := wellGateway()
			o := survey.Overview{
				Gateways: []survey.Member{{Program: "gateway", Pod: "gw-0", Node: "n1", Ready: true, Status: &gateway}},
				Agents:   []survey.Member{{Program: "agent", Pod: "agent-0", Node: "n1", Ready: true, Status: &status.Status{Program: "agent", Node: "n1", Live: true}}},
				Routes:   []survey.Route{{Name: "payments", Accepted: "True", Ready: "True"}},
			}
			c.spoil(&o)
			var out strings.Builder
			if err := printOverview(&out, o, false, time.Now()); err != nil {
				t.Fatal(err)
			}
			if text := out.String(); !strings.Contains(text, c.want) || strings.Contains(text, allWell) != (c.want == allWell) {
				t.Errorf("want %q:\n%s", c.want, text)
			}
		})
	}
}

func TestStatusShowsTheFastPathAndTheLastFailover(t *testing.T) {
	now := time.Now()
	quiet, holder, late := wellGateway(), wellGateway(), wellGateway()
	quiet.Started = now.Add(-time.Hour)
	holder.VIPs[0].Failover = &status.Failover{At: now.Add(-time.Minute), From: "gw-1", To: "gw-0", Reason: "no heartbeat for a lease", Seconds: 0.104}
	holder.FastPath = &status.FastPath{On: true, Share: 0.97, SlowTraffic: []status.SlowTraffic{{Where: "route audited", Why: "it is audited"}}}
	late.VIPs[0].Held = false
	late.VIPs[0].Failover = &status.Failover{At: now, From: "gw-1", To: "gw-0", Seconds: 60}
	const failover = "\nLast failover: VIP 192.0.2.10 from gw-1 to gw-0, 1m0s ago, in 104 ms (no heartbeat for a lease)\n"
	var out strings.Builder
	err := errors.Join(printStatus(&out, quiet, now), printStatus(&out, holder, now),
		printOverview(&out, survey.Overview{Gateways: []survey.Member{{Status: &late}, {Status: &holder}, {Status: &late}}}, false, now))
	for _, want := range []string{
		"\nLast failover: none seen in 1h0m0s of uptime\nFast path: off\n",
		failover + "Fast path: on, for 97% of the packets\n  excludes route audited: it is audited\n",
		failover + "Fast path: on in 1 of 3 gateways and agents, for 97 to 97% of their packets\n  excludes route audited on n1: it is audited\n",
	} {
		if err != nil || !strings.Contains(out.String(), want) {
			t.Errorf("want %q: %v\n%s", want, err, &out)
		}
	}
}
