package main

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/trace"
)

func TestTheAddressThatIsTracedForAHostname(t *testing.T) {
	addr := netip.MustParseAddr
	const name = "api.bank.example"
	known := []dnscache.Entry{{Host: name, VIP: addr("192.0.2.10")}}
	known[0].Addresses = []dnscache.Address{{Addr: addr("198.18.0.1")}, {Addr: addr("198.18.0.2")}}
	for title, c := range map[string]struct {
		known     []dnscache.Entry
		contacted []netip.Addr
		probe     *trace.Probe
		want      string // the address, or a part of the error
	}{
		"no connections":         {known: known, want: "198.18.0.1"},
		"the pod's connections":  {known: known, contacted: []netip.Addr{addr("203.0.113.9"), addr("198.18.0.2"), addr("198.18.0.1")}, want: "198.18.0.2"},
		"the probe's":            {known: known, contacted: []netip.Addr{addr("198.18.0.2")}, probe: &trace.Probe{Address: netip.MustParseAddrPort("198.18.0.7:443")}, want: "198.18.0.7"},
		"a name of no route":     {probe: &trace.Probe{Address: netip.MustParseAddrPort("198.18.0.7:443")}, want: "198.18.0.7"},
		"only gateways know it":  {known: known, probe: &trace.Probe{Error: "no such host"}, want: "198.18.0.1"},
		"nobody can resolve it":  {probe: &trace.Probe{Error: "no such host"}, want: "--probe: no such host"},
		"no route, and no probe": {want: "add --probe"},
	} {
		sources := traceSources{
			names: func() ([]dnscache.Entry, error) { return c.known, nil },
			ask: func(q trace.Question) (trace.Facts, error) {
				return trace.Facts{Question: q, Agent: &trace.Agent{Common: trace.Common{Contacted: c.contacted}}}, nil
			},
			probe: func(args ...string) (trace.Probe, error) {
				if !slices.Equal(args, []string{name + ":443/tcp"}) {
					t.Errorf("%s: the probe gets %q", title, args)
				}
				return *c.probe, nil
			},
		}
		facts, err := sources.collect(trace.Question{Namespace: "shop", Pod: "web", Host: name, Packet: cluster.Packet{Protocol: cluster.TCP, Port: 443}}, c.probe != nil, "")
		got := facts.Question.Packet.Dst.String()
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %s, want %s", title, got, c.want)
		}
	}
}
