package owner

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/vip"
)

// A Node that has no gateway cannot say by the election that a VIP is its own address: the view does. A gateway that held
// it would take the Node off the network. Cloud providers list a VIP as an address of the Node that holds it, which is no reason.
func TestGatewaysKeepOffANodesOwnAddress(t *testing.T) {
	addr := netip.MustParseAddr("192.0.2.99")
	machine, err := election.New(election.Config{ID: "a", Incarnation: 1, Replicas: 3, Timing: election.Profiles["default"], VIPs: []string{addr.String()}}, 0)
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		name, node string // that lists the VIP
		held       bool   // by a gateway there
		keepsOff   bool
	}{
		{"a Node without a gateway", "n9", false, true},
		{"a Node whose gateway holds it", "n2", true, false},
		{"this Node", "n1", false, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := &Owner{cfg: Config{NodeName: "n1", Name: "a"}, electorate: &electorate{machine: machine}}
			r.listings = &nodeListings{holds: func(netip.Addr, cluster.Node) bool { return c.held }, held: map[listing]bool{}}
			r.listings.learn([]cluster.Node{{Name: "n3", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.3")}}, {Name: c.node, Addrs: []netip.Addr{addr}}}, []netip.Addr{addr})
			spared := map[netip.Addr]bool{}
			w := &watch{
				resolved: map[string]vip.VIP{addr.String(): {Addr: addr}}, rulesApplied: map[bool]bool{false: true}, log: slog.New(slog.DiscardHandler),
				foreign: r.foreign, spare: func(netip.Addr, bool) error { return nil },
			}
			s := w.judge(addr.String())
			if s.ok == c.keepsOff || strings.Contains(s.reason, "an address of Node "+c.node) != c.keepsOff {
				t.Errorf("it would hold the VIP: %v, %q", s.ok, s.reason)
			}
			if w.spareForeign(spared); spared[addr] != c.keepsOff { // else the Node's own packets would be dropped
				t.Errorf("the fence leaves the address alone: %v", spared[addr])
			}
		})
	}
}

// A kubelet without --node-ip lists only the VIP while a gateway of an earlier release holds it.
func TestANodeWhoseAddressTheVIPHasReplacedIsTheHolders(t *testing.T) {
	addr := netip.MustParseAddr("192.0.2.99")
	second := netip.MustParseAddr("192.0.2.2")
	third := netip.MustParseAddr("192.0.2.3")
	for _, c := range []struct {
		name    string
		n2      []netip.Addr
		holder  netip.Addr
		problem string
	}{
		{"no Node has the holder's address", []netip.Addr{addr}, second, "the kubelet of Node n2 has taken the VIP"},
		{"the holder is on another Node", []netip.Addr{addr}, third, "choose an unused address"},
		{"the Node has another address than the holder", []netip.Addr{addr.Next(), addr}, second, "choose an unused address"},
		{"a cloud provider lists both", []netip.Addr{second, addr}, second, ""},
	} {
		l := &nodeListings{held: map[listing]bool{}}
		l.holds = func(vip netip.Addr, n cluster.Node) bool { return l.isNodeOf(n, vip, c.holder) }
		l.learn([]cluster.Node{{Name: "n2", Addrs: c.n2}, {Name: "n3", Addrs: []netip.Addr{third}}}, []netip.Addr{addr})
		problems := l.problems()
		if (len(problems) == 0) != (c.problem == "") || (len(problems) > 0 && !strings.Contains(problems[0].Message, c.problem)) {
			t.Errorf("%s: the problems are %v, want %q", c.name, problems, c.problem)
		}
	}
}
