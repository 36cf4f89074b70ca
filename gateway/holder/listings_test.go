package holder

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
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
			r := &Owner{cfg: Config{NodeName: "n1", Name: "a"}, electionLoop: &electionLoop{machine: machine}}
			r.listings = &nodeListings{isHeldOn: func(netip.Addr, cluster.Node) bool { return c.held }, everHeld: map[listing]bool{}}
			r.listings.learn([]cluster.Node{{Name: "n3", Addrs: []netip.Addr{netip.MustParseAddr("192.0.2.3")}}, {Name: c.node, Addrs: []netip.Addr{addr}}}, []netip.Addr{addr}, nil)
			spared := map[netip.Addr]bool{}
			w := &watch{resolved: map[string]vip.VIP{addr.String(): {Addr: addr}}, rulesApplied: map[netip.Addr]bool{addr: true}}
			w.occupied = occupied{addrs: []netip.Addr{addr}, why: r.occupant, exemptFromFence: func(netip.Addr, bool) error { return nil }, changed: func() {}, exempt: spared}
			r.watch = w
			w.occupied.update()
			s := w.eligibilityOf(addr.String())
			if s.ok == c.keepsOff || strings.Contains(s.reason, "an address of Node "+c.node) != c.keepsOff {
				t.Errorf("it would hold the VIP: %v, %q", s.ok, s.reason)
			}
			if spared[addr] != c.keepsOff { // else the Node's own packets would be dropped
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
		l := &nodeListings{everHeld: map[listing]bool{}}
		l.isHeldOn = func(vip netip.Addr, n cluster.Node) bool { return l.isNodeOf(n, vip, c.holder) }
		l.learn([]cluster.Node{{Name: "n2", Addrs: c.n2}, {Name: "n3", Addrs: []netip.Addr{third}}}, []netip.Addr{addr}, nil)
		problems := l.problems()
		if (len(problems) == 0) != (c.problem == "") || (len(problems) > 0 && !strings.Contains(problems[0].Message, c.problem)) {
			t.Errorf("%s: the problems are %v, want %q", c.name, problems, c.problem)
		}
	}
}

func TestWhichAddressesAreOccupied(t *testing.T) {
	addr, via := netip.MustParseAddr("192.0.2.99"), netip.MustParseAddr("192.0.2.98")
	timing := election.Profiles["default"]
	for name, c := range map[string]struct {
		here, nodeIP netip.Addr       // that other software has added to this host
		there        election.Message // of gateway b
		used, cloud  bool
		announced    bool
		want         string
	}{
		"a floating address":                 {here: addr, want: "other software on this host"},
		"a remnant of keepalived":            {here: addr, used: true, want: "other software on this host"},
		"an intruder on a VIP in service":    {here: addr, used: true, announced: true},
		"a cloud's guest agent":              {here: addr, cloud: true},
		"a node IP that is a second address": {here: addr, nodeIP: addr, used: true, want: "this host's own address"},
		"via= of this host":                  {here: via, used: true, want: "192.0.2.98 is this host's own address"},
		"via= of another host":               {there: election.Message{Own: []string{via.String()}}, used: true, want: "192.0.2.98 is the host address of gateway b"},
		"another host's floating address":    {there: election.Message{Floating: []string{addr.String()}}, want: "on the host of gateway b"},
		"a standby that knows of no route":   {there: election.Message{Floating: []string{addr.String()}}, used: true, announced: true},
	} {
		machine, err := election.New(election.Config{ID: "a", Incarnation: 1, Replicas: 3, Timing: timing, VIPs: []string{addr.String()}}, 0)
		if err != nil {
			t.Fatal(err)
		}
		machine.Step(1, election.Message{From: "b", Incarnation: 1, Replicas: 3, Timing: timing, Own: c.there.Own, Floating: c.there.Floating})
		if c.announced {
			machine.SetReach(addr.String(), election.Announced)
		}
		v := vip.VIP{Addr: addr, Via: via, Cloud: c.cloud}
		o := &Owner{cfg: Config{NodeName: "n1", NodeIP: c.nodeIP, VIPs: []vip.VIP{v}}, electionLoop: &electionLoop{machine: machine}, listings: &nodeListings{}, watch: &watch{}}
		if c.here.IsValid() {
			o.watch.foreignAddrs = []layer2.ForeignAddr{{Addr: c.here}}
		}
		if c.used {
			o.listings.routeVIPs = []netip.Addr{addr}
		}
		o.watch.occupied = occupied{addrs: v.Addrs(), why: o.occupant, exemptFromFence: func(netip.Addr, bool) error { return nil }, changed: func() {}, exempt: map[netip.Addr]bool{}}
		o.updateOccupied()
		if got := o.watch.occupied.of(v); !strings.Contains(got, c.want) || (len(o.Occupied()) > 0) != (c.want != "") {
			t.Errorf("%s: the VIP is occupied by %q, want %q", name, got, c.want)
		}
	}
}
