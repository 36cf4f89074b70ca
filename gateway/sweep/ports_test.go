package sweep

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/netns"
)

// site has one route for the namespaces with the label paying, and one pod in each namespace.
type site struct {
	*testing.T
	sweeper *Sweeper
	view    cluster.Snapshot
	route   uint16
}

var siteVIP, sitePeer = netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("203.0.113.9")

func newSite(t *testing.T, namespaces ...string) *site {
	netns.Test(t)
	s := &site{T: t, sweeper: newSweeper(51, []netip.Addr{siteVIP})}
	paying := map[string]string{"paying": "yes"}
	s.view.Routes = []cluster.Route{{Name: "bank", VIPs: []netip.Addr{siteVIP}, NamespaceSelector: cluster.Selector{MatchLabels: paying}}}
	for i, name := range namespaces {
		s.view.Namespaces = append(s.view.Namespaces, cluster.Namespace{Name: name, Labels: paying})
		s.view.Pods = append(s.view.Pods, cluster.Pod{Namespace: name, Name: "pod", UID: name, Addrs: []netip.Addr{netip.AddrFrom4([4]byte{10, 244, 1, byte(i + 1)})}})
	}
	s.sweep()
	return s
}

// sweep returns the VIP's ports that are left.
func (s *site) sweep() (ports []uint16) {
	plan, _ := cluster.Build(s.view, nil)
	s.route, s.sweeper.swept = plan.Routes[0].ID, time.Time{}
	if err := s.sweeper.Update(s.view, plan); err != nil {
		s.Fatal(err)
	}
	left, err := conntrack.Dump(conntrack.Mark{}, func(*conntrack.Entry) bool { return true })
	if err != nil {
		s.Fatal(err)
	}
	for _, e := range left {
		ports = append(ports, e.Reply.DstPort)
	}
	slices.Sort(ports)
	return ports
}

func (s *site) flow(pod int, from, as uint16, status uint32) {
	out := conntrack.Tuple{Src: s.view.Pods[pod].Addrs[0], Dst: sitePeer, Protocol: unix.IPPROTO_UDP, SrcPort: from, DstPort: 5060}
	e := conntrack.Entry{Original: out, Reply: out.Inverse(), Zone: 51, Mark: uint32(s.route)<<16 | 0x100, Timeout: time.Hour, Status: status}
	e.Reply.Dst, e.Reply.DstPort = siteVIP, as
	if err := conntrack.Insert(e); err != nil {
		s.Fatal(err)
	}
}

const stream = conntrack.SeenReply | conntrack.Assured

func TestADeletedPodsPortIsOfferedToTheFlowThatWantedIt(t *testing.T) {
	s := newSite(t, "old", "new", "answered")
	s.flow(0, 5060, 5060, stream)
	s.flow(1, 5060, 2001, 0)
	s.flow(1, 5062, 2002, 0)
	s.flow(2, 5060, 2003, stream)
	s.view.Pods = s.view.Pods[1:]
	if left := s.sweep(); !slices.Equal(left, []uint16{2002, 2003}) {
		t.Errorf("the ports %v are left", left)
	}
}

func TestConnectionsEndWithTheirNamespacesPermission(t *testing.T) {
	s := newSite(t, "stays", "revoked", "missing")
	for i := range uint16(3) {
		s.flow(int(i), 2000+i, 2000+i, stream)
	}
	s.view.Namespaces = []cluster.Namespace{s.view.Namespaces[0], {Name: "revoked"}}
	if left := s.sweep(); !slices.Equal(left, []uint16{2000, 2002}) {
		t.Errorf("the ports %v are left", left)
	}
}
