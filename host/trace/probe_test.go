package trace

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

var (
	echoService = netip.MustParseAddrPort("198.51.100.1:443")
	publicAddr  = netip.MustParseAddr("198.51.100.77")
)

// answered gives the pod a connection that works.
func answered(f *Facts) {
	unanswered(f)
	f.Agent.Connections[0].Answered = true
	f.Gateways[0].Connections = []Connection{{From: netip.AddrPortFrom(podAddr, 7), Translated: netip.AddrPortFrom(f.Agent.View.EgressIP(), 7), Answered: true}}
}

// echoes makes the destination an ordinary partner, and adds an echo service whose route has the egress IP.
func echoes(f *Facts, seen, egressIP netip.Addr) {
	f.Probe.SeenSource = netip.Addr{}
	f.Echo = &Echo{Probe: Probe{Connected: true, SeenSource: seen, Address: echoService}, EgressIP: egressIP}
}

// privateSource gives the route a private egress IP.
func privateSource(f *Facts, seen netip.Addr) {
	source := netip.MustParseAddr("10.9.0.7")
	f.Agent.View.Source = source
	f.Gateways[0].View.Source = source
	f.Gateways[0].Blocks = cluster.Blocks{vip: netip.MustParsePrefix("10.9.0.0/24")}
	f.Probe.SeenSource = seen
}

// withHostname asks about a hostname that the route bank lists, with another VIP.
func withHostname(f *Facts) *cluster.RouteVerdict {
	f.Question.Host = "api.bank.example"
	f.Probe.Address = netip.AddrPortFrom(packet.Dst, packet.Port)
	bank := cluster.RouteVerdict{Route: "bank", SelectedBy: cluster.ByAnnotation, Exists: true, AdmitsNamespace: true, Hosts: []string{"*.bank.example"}, EgressIPs: []netip.Addr{vip.Next()}}
	f.Agent.View.Candidates = append(f.Agent.View.Candidates, bank)
	return &f.Agent.View.Candidates[1]
}

func TestTheVerdictOnRealConnections(t *testing.T) {
	for name, c := range map[string]struct {
		change func(f *Facts)
		want   Verdict // the worst
		says   string
	}{
		"an echo service with the same VIP": {func(f *Facts) { echoes(f, vip, vip) }, OK, "the echo service saw 192.0.2.10, the VIP"},
		"it sees another address":           {func(f *Facts) { echoes(f, nodeEnd, vip) }, Wrong, "the echo service saw 192.0.2.2"},
		"it is outside the route":           {func(f *Facts) { echoes(f, nodeEnd, netip.Addr{}) }, Note, "does not count: no route of the pod matches"},
		"it has another VIP":                {func(f *Facts) { echoes(f, vip.Next(), vip.Next()) }, Note, "does not count: its route has VIP 192.0.2.11"},
		"it is down":                        {func(f *Facts) { f.Echo = &Echo{Probe: Probe{Error: "refused"}} }, Note, "echo service failed: refused"},
		"its page has the VIP among other addresses": {func(f *Facts) {
			echoes(f, netip.Addr{}, vip)
			f.Echo.PossibleSources = []netip.Addr{publicAddr, vip}
		}, OK, "the echo service saw 192.0.2.10, the VIP"},
		"its page has only other addresses": {func(f *Facts) {
			echoes(f, netip.Addr{}, vip)
			f.Echo.PossibleSources = []netip.Addr{publicAddr, nodeEnd}
		}, Note, "but not the VIP"},
		"its page is an error":                      {func(f *Facts) { f.Echo = &Echo{Probe: Probe{Connected: true, Error: "HTTP status 503"}} }, Note, "failed: HTTP status 503"},
		"the partner closes the connection at once": {func(f *Facts) { f.Probe = &Probe{Connected: true, Error: "the server closed it"} }, Note, "connected, but the server closed it"},
		"an old connection works, and a new one gets no answer": {func(f *Facts) {
			answered(f)
			f.Gateways[0].Connections = append(f.Gateways[0].Connections, Connection{Translated: netip.AddrPortFrom(vip, 8)})
		}, Note, "2 SNATed to 192.0.2.10, 1 got no answer"},
		"an old connection works, and a new one does not pass the holder": {func(f *Facts) {
			answered(f)
			f.Agent.Connections = append(f.Agent.Connections, Connection{Translated: netip.AddrPortFrom(podAddr, 8), Mark: f.Agent.Mark})
		}, Note, "1 went into the tunnel and got no answer"},
		"an old connection works, and the holder has a problem with the route": {func(f *Facts) {
			answered(f)
			f.Gateways[0].RouteProblems = []string{"the partner resets new connections"}
		}, Note, "the partner resets new connections"},
		"it works, and the partner does not": {func(f *Facts) {
			echoes(f, vip, vip)
			f.Probe = &Probe{Error: "i/o timeout"}
		}, Wrong, "the pod's connection failed"},
		"an older image does not say which service it called": {func(f *Facts) {
			echoes(f, vip, netip.Addr{})
			f.Echo.Address = netip.AddrPort{}
		}, Note, "--probe-image"},
		"an older image does not say which address it dialled": {func(f *Facts) { f.Question.Host = "api.bank.example" }, Note, "--probe-image"},
		"a UDP server ignores the probe": {func(f *Facts) {
			f.Question.Packet.Protocol = cluster.UDP
			f.Probe = &Probe{Error: "no answer: read udp: i/o timeout"}
		}, Unknown, "datagram got no answer"},
		"a private VIP behind the site's NAT": {func(f *Facts) {
			privateSource(f, publicAddr)
			answered(f)
		}, Note, "a NAT at the site explains that"},
		"the same without a connection on the holder": {func(f *Facts) { privateSource(f, publicAddr) }, Wrong, "a NAT at the site would explain it"},
		"a private VIP is seen as another private address": {func(f *Facts) {
			privateSource(f, podAddr)
			answered(f)
		}, Wrong, "a NAT at the site would explain it"},
		"the pod cannot resolve the name": {func(f *Facts) {
			f.Question.Host = "api.bank.example"
			f.Probe = &Probe{Error: "no such host"}
		}, Wrong, "check that the pod can resolve api.bank.example"},
		"another route wins the name's address": {func(f *Facts) { withHostname(f) }, Wrong, "bank lists api.bank.example, but EgressRoute payments wins its address 203.0.113.9"},
		"it wins with the same VIP":             {func(f *Facts) { withHostname(f).EgressIPs[0] = vip }, OK, "the VIP"},
		"the pod has pinned the name": {func(f *Facts) {
			bank, probe := withHostname(f), f.Probe
			route := cluster.Route{Name: "bank", VIPs: []netip.Addr{vip}, Destinations: []cluster.Destination{{Host: bank.Hosts[0]}}}
			bank.WhyNoMatch = cluster.Verdicts(cluster.Snapshot{Routes: []cluster.Route{route}}, &cluster.Pod{}, packet)[0].WhyNoMatch
			unselected(f, *bank)
			f.Probe = probe
		}, Wrong, "have not found this address for *.bank.example a destination of one of the pod's routes the pod resolves api.bank.example differently"},
	} {
		f := wellFacts()
		c.change(&f)
		r := Walk(f)
		worst, weight := OK, map[Verdict]int{Note: 1, Unknown: 2, Wrong: 3}
		for _, s := range r.Steps {
			if weight[s.Verdict] > weight[worst] {
				worst = s.Verdict
			}
		}
		if said := fmt.Sprint(r.Steps); worst != c.want || !strings.Contains(said, c.says) || (worst == Unknown) != (len(r.Unchecked()) > 0) {
			t.Errorf("%s: want %s and %q, got %s: %s", name, c.want, c.says, worst, said)
		}
	}
}

func TestCorrectRulesProveNoConnection(t *testing.T) {
	for name, c := range map[string]struct {
		change func(f *Facts)
		unseen bool
	}{
		"no connection":   {func(*Facts) {}, true},
		"an answered one": {answered, false},
		"a probe":         {func(f *Facts) { f.Probe = &Probe{Connected: true} }, false},
		"one that is older than the route": {func(f *Facts) {
			f.Agent.Connections = []Connection{{Answered: true}}
		}, true},
	} {
		f := wellFacts()
		f.Probe = nil
		c.change(&f)
		if r := Walk(f); r.FirstWrong != 0 || (r.WhyUnproven != "") != c.unseen {
			t.Errorf("%s: %+v", name, r)
		}
	}
}
