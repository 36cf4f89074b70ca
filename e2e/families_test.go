package e2e

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/lab"
)

var (
	theVIP6  = lab.Twin(theVIP)
	partner6 = lab.Twin(partner)
)

// side is what a test asks of IPv4 and of IPv6.
type side struct {
	name                 string
	vip, partner, public netip.Addr
	node                 func(j int) netip.Addr
}

var families = []side{
	{"IPv4", theVIP, partner, lab.PublicAddr, lab.OutsideAddr},
	{"IPv6", theVIP6, partner6, lab.Twin(lab.PublicAddr), func(j int) netip.Addr { return lab.Twin(lab.OutsideAddr(j)) }},
}

// startFor gives a lab whose route has a VIP of each of the sides.
func startFor(t *testing.T, o lab.Options, sides []side) *world {
	t.Helper()
	if len(sides) == 1 && sides[0].vip == theVIP {
		return start(t, o)
	}
	o.Everyday = true
	return startPlain(t, o, sides)
}

// startPlain returns a running lab that is by default no everyday one, for tests that need a full MTU or no firewall.
func startPlain(t *testing.T, o lab.Options, sides []side) *world {
	t.Helper()
	w := prepareFor(t, o, sides)
	w.begin()
	return w
}

// prepareFor gives one in which nothing runs yet.
func prepareFor(t *testing.T, o lab.Options, sides []side) *world {
	t.Helper()
	var vips, destinations []string
	for _, s := range sides {
		o.VIPs = append(o.VIPs, s.vip)
		vips = append(vips, fmt.Sprintf("%q", s.vip))
		destinations = append(destinations, fmt.Sprintf("{cidr: %q}", netip.PrefixFrom(s.partner, s.partner.BitLen())))
	}
	w := newWorld(t, o)
	w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf("{vips: [%s], namespaceSelector: {}, destinations: [%s]}",
		strings.Join(vips, ", "), strings.Join(destinations, ", "))))
	for j := 1; j <= w.Options.Nodes && o.IPv6Only; j++ {
		for _, host := range []string{lab.NodeName(j), selected(j), unselected(j)} {
			_, err := w.Exec(host, "ip", "-4", "address", "flush", "scope", "global")
			w.must(err)
		}
	}
	return w
}

func TestPartnersOfBothFamiliesSeeTheVIPs(t *testing.T) {
	t.Parallel()
	repeats(t, "TestConnectionsOfBothFamiliesSurviveTheirHolders")
	w := startFor(t, lab.Options{GatewayArgs: unhurried}, families)
	for _, f := range families {
		for j := 1; j <= w.Options.Nodes; j++ {
			w.seenEventually(selected(j), f.partner, f.vip)
			w.sees(unselected(j), f.public, f.node(j))
		}
	}
	for _, role := range []lab.Role{lab.Gateway, lab.Agent} {
		w.await(func() error { // the holder may have probed a node before its agent had the IPv6 rules
			if s := w.status(role, 1); len(s.Problems) > 0 {
				return fmt.Errorf("problems of the %s: %v", role, s.Problems)
			}
			return nil
		})
	}
	w.noLeak()
}

// Each VIP has its own holder: what befalls one of them, the other does not notice, and established
// connections of both go on.
func TestConnectionsOfBothFamiliesSurviveTheirHolders(t *testing.T) {
	t.Parallel()
	w := startFor(t, lab.Options{}, families)
	w.watchARP()
	var all []*traffic
	for _, f := range families {
		all = append(all, w.startTrafficAs(f.vip, f.partner, 1, 2, 3))
	}
	for _, f := range families {
		holder := w.holderOf(f.vip)
		w.must(w.gateway(holder).Kill())
		killed := time.Now()
		w.holderOf(f.vip, others(w.Options.GatewayNodes, holder)...)
		for _, tr := range all {
			w.flowsAgain(tr, killed)
		}
		w.restartGateway(holder)
	}
	for _, tr := range all {
		w.stop(tr)
	}
	for _, f := range families {
		if answers := slices.DeleteFunc(w.arp.Utterances(f.vip), func(u lab.Utterance) bool { return !u.Answer }); len(answers) == 0 {
			t.Errorf("nobody was heard to answer for %s, so that two would not be either", f.vip)
		}
	}
	w.noLeak()
	w.oneHolder()
}

// A destination whose family has no VIP is shut at once, so that clients try the partner's other
// address, and the route's other family goes on.
func TestADestinationWithoutAVIPOfItsFamilyIsShut(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: unhurried})
	w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf(`
vip: %s
namespaceSelector: {}
destinations: [{cidr: %s/32}, {cidr: "%s/128"}]
`, theVIP, partner, partner6)))
	pod := selected(2)
	applied := w.expectLeaksFrom(2) // until the edit has reached the node
	w.await(func() error {
		c, err := w.Dial(pod, netip.AddrPortFrom(partner6, lab.TCPPort), 3*time.Second)
		if err == nil {
			_ = c.Close()
			return errors.New("the partner is reached by IPv6, as the pod's node")
		}
		var timeout net.Error
		if errors.As(err, &timeout) && timeout.Timeout() || !errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Errorf("not refused at once: %w", err)
		}
		return nil
	})
	applied()
	w.seenEventually(pod, partner, theVIP)
	if n := w.dropped(lab.Agent, 2)[steer.NoVIPInFamily].Packets; n == 0 {
		t.Error("what is shut is not counted")
	}
	if notes := fmt.Sprint(w.status(lab.Gateway, 1).Notes); !strings.Contains(notes, "blocked for the route's pods, because the route has no IPv6 VIP: "+partner6.String()) {
		t.Errorf("the gateway's status notes %s", notes)
	}
	out, err := w.Exec(lab.NodeName(2), "nft", "list", "tables")
	w.must(err)
	if !strings.Contains(out, "ip6 "+steer.TableName) {
		t.Errorf("tables are %s", out)
	}
	// Without the destination nothing of IPv6 is left, except beside Cilium, where the table tracks connections.
	w.must(w.Manifests.WriteRoute("payments", payments))
	if w.Options.Cilium != "" {
		w.await(func() error {
			_, err := w.Exec(lab.NodeName(2), "sh", "-c", fmt.Sprintf(`rules=$(nft list table ip6 %s) && ! echo "$rules" | grep %s`, steer.TableName, partner6))
			return err
		})
		return
	}
	w.await(func() error {
		out, err := w.Exec(lab.NodeName(2), "nft", "list", "tables")
		if err == nil && strings.Contains(out, "ip6 "+steer.TableName) {
			err = errors.New("the agent's IPv6 table stays")
		}
		return err
	})
}

// An agent of a release that knows no IPv6 VIP steers IPv4 only: its node is named.
func TestANodeThatSteersOneFamilyIsNamed(t *testing.T) {
	t.Parallel()
	w := startFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: unhurried}, families)
	w.seenEventually(selected(2), partner6, theVIP6)
	agent, err := w.Program(lab.Agent, 2)
	w.must(err)
	w.must(agent.Kill())
	_, err = w.Exec(lab.NodeName(2), "nft", "delete", "table", "ip6", steer.TableName)
	w.must(err)
	// A gateway that has found the node in order asks again only after 15 minutes. A new one asks at once.
	w.must(w.gateway(1).Kill())
	_, err = w.StartGateway(1)
	w.must(err)
	w.await(w.names(lab.Gateway, "EgressRoute payments: selected pods use the node's IP because no agent steers their IPv6 traffic: 1 on Node n2; "))
	_, err = w.StartAgent(2)
	w.must(err)
	w.await(func() error {
		if s := w.status(lab.Gateway, 1); len(s.Problems) > 0 {
			return fmt.Errorf("problems %v", s.Problems)
		}
		return nil
	})
	w.await(w.ready(lab.Agent, 2))
	w.seenEventually(selected(2), partner6, theVIP6)
}

// A cluster without any IPv4 works as others do, gossip included.
func TestAClusterOfIPv6Only(t *testing.T) {
	t.Parallel()
	w := startFor(t, lab.Options{IPv6Only: true, GatewayArgs: unhurried}, families[1:])
	w.watchARP()
	for j := 1; j <= w.Options.Nodes; j++ {
		if out, err := w.Exec(lab.NodeName(j), "ip", "-4", "-o", "address", "show", "scope", "global"); err != nil || out != "" {
			t.Fatalf("n%d has IPv4: %s, %v", j, out, err)
		}
	}
	for j := 1; j <= w.Options.Nodes; j++ {
		w.seenEventually(selected(j), partner6, theVIP6)
		w.sees(unselected(j), families[1].public, families[1].node(j))
	}
	holder := w.holder()
	tr := w.startTrafficAs(theVIP6, partner6, 1, 2, 3)
	w.must(w.gateway(holder).Kill())
	killed := time.Now()
	w.awaitHolder(w.Others(holder)...)
	w.flowsAgain(tr, killed)
	w.stop(tr)
	w.noLeak()
	w.oneHolder()
	for _, role := range []lab.Role{lab.Gateway, lab.Agent} {
		for _, p := range w.status(role, w.Others(holder)[0]).Problems {
			if p.Object.String() != "Member "+lab.NodeName(holder) { // the killed gateway is reported after a while
				t.Errorf("problem of the %s: %v", role, p)
			}
		}
	}
}

// What keeps IPv4 packets from leaving another way keeps IPv6 packets.
func TestIPv6FailsClosed(t *testing.T) {
	t.Parallel()
	w := startFor(t, lab.Options{GatewayArgs: unhurried}, families)
	six := families[1]
	w.seenEventually(selected(1), six.partner, six.vip)

	before := w.dropped(lab.Agent, 1)[steer.UnknownPod].Packets
	w.young("young", 1)
	echo, err := w.StartEcho("young", six.partner, pace)
	w.must(err)
	w.awaitDropped(1, steer.UnknownPod, before+20)
	w.must(w.Annotate("young", "payments"))
	w.await(func() error {
		if echo.Report().Sources()[six.vip] == 0 {
			return errors.New("what a pod sends that is known now is not answered")
		}
		return nil
	})
	echo.Stop()

	for j := 1; j <= w.Options.Nodes; j++ {
		w.must(w.agent(j).Kill())
	}
	for j := 1; j <= w.Options.Nodes; j++ {
		w.sees(selected(j), six.partner, six.vip)
		_, err := w.StartAgent(j)
		w.must(err)
	}
	for _, j := range w.Options.GatewayNodes {
		w.must(w.gateway(j).Kill())
	}
	w.await(func() error {
		holders, err := w.Holders(six.vip)
		if err == nil && len(holders) > 0 {
			err = fmt.Errorf("the VIP is still on %v", holders)
		}
		return err
	})
	for j := 1; j <= w.Options.Nodes; j++ {
		if as, err := w.SeenAs(selected(j), six.partner, 400*time.Millisecond); err == nil {
			t.Errorf("%s reached the partner as %s", selected(j), as)
		}
		w.sees(unselected(j), six.public, six.node(j))
	}
	w.noLeak()
}

// A host without IPv6 stands for no IPv6 VIP and says so; what is IPv4 there goes on, and so do both on the others.
func TestAHostWithoutIPv6ServesIPv4(t *testing.T) {
	t.Parallel()
	w := prepareFor(t, lab.Options{GatewayArgs: unhurried}, families)
	for _, name := range []string{"all", "default"} {
		_, err := w.Exec("n1", "sysctl", "-w", "net.ipv6.conf."+name+".disable_ipv6=1")
		w.must(err)
	}
	w.must(w.StartAll())
	for _, j := range []int{2, 3} {
		w.await(w.ready(lab.Gateway, j))
		w.await(w.ready(lab.Agent, j))
		for _, f := range families {
			w.seenEventually(selected(j), f.partner, f.vip)
		}
	}
	w.logs(lab.Agent, 1, "disable_ipv6") // it never becomes ready, and has no rules before its first apply
	w.seenEventually(selected(1), partner, theVIP)
	if holder := w.holderOf(theVIP6, 2, 3); holder == 1 {
		t.Error("n1 holds the IPv6 VIP")
	}
	w.await(func() error {
		for _, v := range w.status(lab.Gateway, 1).VIPs {
			if v.Addr == theVIP6 && v.WhyIneligible == "" {
				return fmt.Errorf("n1 does not say why it does not stand for the IPv6 VIP: %+v, problems %v", v, w.status(lab.Gateway, 1).Problems)
			}
		}
		return nil
	})
	w.seenEventually(selected(1), partner, theVIP)
	w.noLeak()
}
