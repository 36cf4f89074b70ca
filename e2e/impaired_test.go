package e2e

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/inspect"
)

// awaitImpaired waits until a gateway reports exactly these faults for the VIP.
func (w *world) awaitImpaired(j int, faults ...string) {
	w.t.Helper()
	w.awaitVIP(j, theVIP, fmt.Sprintf("the faults %q", faults), func(v inspect.VIP) bool { return slices.Equal(v.Impaired, faults) })
}

// otherGateways returns the two gateways' nodes beside one.
func otherGateways(j int) (int, int) { return j%3 + 1, (j+1)%3 + 1 }

func TestAnImpairedHolderHandsItsVIPToAHealthyGateway(t *testing.T) {
	t.Parallel()
	w := newWorld(t, fourNodes)
	w.begin()
	first := w.holder()
	sick, healthy := otherGateways(first)
	stream, err := w.StartStream(selected(4), partner, pace)
	w.must(err)
	w.allInStep()

	w.sh(lab.NodeName(sick), "ip route del default")
	w.awaitImpaired(sick, "routing")
	w.sh(lab.NodeName(first), "sysctl -w net.ipv4.ip_forward=0")
	w.awaitHolder(healthy)
	w.survive([]*lab.Stream{stream})

	// The standby without a route is all that is left for a shutdown.
	w.must(w.gateway(first).Stop())
	w.sh(lab.NodeName(first), "sysctl -w net.ipv4.ip_forward=1; ip route del default")
	_, err = w.StartGateway(first)
	w.must(err)
	w.awaitImpaired(first, "routing")
	w.allInStep()
	w.must(w.gateway(healthy).Stop())
	w.logs(lab.Gateway, healthy, "VIP handed over")
	last := w.awaitHolder(first, sick)
	if out, err := w.Exec(lab.NodeName(last), binary, "doctor"); err == nil || !strings.Contains(out, "its holder is impaired (routing)") {
		t.Errorf("doctor on an impaired holder: %v\n%s", err, out)
	}

	_, err = w.StartGateway(healthy)
	w.must(err)
	w.awaitHolder(healthy)
	w.sees(selected(4), partner, theVIP)
	w.noLeak()
}

func TestAHandoverToAnImpairedGatewayIsRefused(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("make test-all AREA=impaired runs it")
	}
	w := newWorld(t, lab.Options{Nodes: 3, GatewayArgs: []string{"--handover-timeout", "3s"}})
	w.begin()
	holder := w.holder()
	sick, healthy := otherGateways(holder)
	w.sh(lab.NodeName(sick), "ip route del default")
	w.logs(lab.Gateway, sick, "this gateway is impaired")
	w.allInStep()
	if out, err := w.handOver(holder, "--to", lab.NodeName(sick)); err == nil || !strings.Contains(out, "is impaired (routing)") {
		t.Errorf("a handover to an impaired gateway: %v: %s", err, out)
	}
	if out, err := w.handOver(holder); err != nil || w.holder() != healthy {
		t.Errorf("a handover beside an impaired gateway: %v: %s", err, out)
	}
}

// The standbys cannot see this fault, because no tunnel packet comes to them.
func TestAHolderWhoseFirewallDropsTheTunnelIsReplaced(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("make test-all AREA=impaired runs it")
	}
	w := newWorld(t, fourNodes)
	w.begin()
	first := w.holder()
	tr := w.startTraffic(4)
	w.allInStep()
	w.nft(lab.NodeName(first), "table ip theirs { chain input { type filter hook input priority 0; udp dport 4793 drop; }; }")
	w.awaitHolder(otherGateways(first))
	w.awaitImpaired(first, "firewall")
	w.flowsAgain(tr, time.Now())
	w.noLeak()
}

func TestAFaultOfAllGatewaysMovesNothing(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("make test-all AREA=impaired runs it")
	}
	w := newWorld(t, fourNodes)
	w.begin()
	first := w.holder()
	w.allInStep()
	a, b := otherGateways(first)
	for _, j := range []int{a, b, first} {
		w.sh(lab.NodeName(j), "ip route add unreachable 198.51.100.9/32")
	}
	w.must(w.Manifests.WriteRoute("nowhere", "\nvip: 192.0.2.10\nnamespaceSelector: {}\npodSelector: {}\ndestinations: [{cidr: 198.51.100.9/32}]\n"))
	w.logs(lab.Gateway, first, "this gateway is impaired")
	since := time.Now()
	w.awaitVIP(first, theVIP, "five seconds as the holder", func(v inspect.VIP) bool { return !v.Held || time.Since(since) > 5*time.Second })
	if log := w.gatewayLog(first); strings.Contains(log, "moving a VIP because") {
		t.Fatalf("a shared fault has moved the VIP:\n%s", log)
	}
	w.sh(lab.NodeName(first), "sysctl -w net.ipv4.ip_forward=0") // the shared fault must not hide this one
	w.awaitHolder(a, b)
	w.sees(selected(4), partner, theVIP)
}

func TestAVoterReportsAnImpairedHolder(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("make test-all AREA=impaired runs it")
	}
	w := start(t, lab.Options{GatewayArgs: []string{"--vote-only", "n1,n2"}})
	w.awaitHolder(3)
	w.prints("status", "No problems")
	w.sh("n3", "sysctl -w net.ipv4.ip_forward=0")
	if out := w.prints("status", "its holder n3 is impaired (forwarding)"); strings.Contains(out, "No problems") {
		t.Errorf("no traffic flows, but the status says:\n%s", out)
	}
	w.sh("n3", "sysctl -w net.ipv4.ip_forward=1")
	w.prints("status", "No problems")
}

func (w *world) gatewayLog(j int) string {
	w.t.Helper()
	log, err := os.ReadFile(w.gateway(j).Log)
	w.must(err)
	return string(log)
}

func TestAStandbyWhoseMoverFailsIsPassedOver(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("make test-all AREA=impaired runs it")
	}
	w := startRelayWorld(t, lab.Options{Cloud: &lab.CloudOptions{}}, families[:1])
	w.moveTo(1)
	w.settles()
	w.Cloud.Fail(2)
	w.must(w.gateway(2).Stop()) // a standby checks at its start, and then only rarely
	w.restartGateway(2)
	w.awaitImpaired(2, "mover")
	w.logs(lab.Gateway, 2, "this gateway is impaired")
	w.allInStep()
	w.must(w.gateway(1).Stop())
	if heir := w.awaitHolder(2, 3); heir != 3 {
		t.Errorf("n%d, whose mover fails, has taken the VIP", heir)
	}
}

func TestAHolderWithoutARouteToOneDestinationIsReplaced(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("make test-all AREA=impaired runs it")
	}
	w := newWorld(t, fourNodes)
	w.begin()
	first := w.holder()
	w.allInStep()
	for j := 1; j <= 3; j++ { // all gateways reach only a part of this destination, which impairs none
		w.sh(lab.NodeName(j), "ip route add unreachable 172.16.0.0/12; ip route add 172.19.7.0/24 via 192.0.2.254")
	}
	w.sh(lab.NodeName(first), "ip route add unreachable 198.18.0.0/24")
	w.must(w.Manifests.WriteRoute("several", "\nvip: 192.0.2.10\nnamespaceSelector: {}\npodSelector: {}\n"+
		"destinations: [{cidr: 172.16.0.0/12}, {cidr: 198.18.0.0/24}, {cidr: 198.51.100.9/32}]\n"))
	w.awaitImpaired(first, "routing")
	w.awaitImpaired(w.awaitHolder(otherGateways(first)))
	w.sees(selected(4), partner, theVIP)
}

func TestDoctorFindsANetworkThatBlocksTheTunnelToANode(t *testing.T) {
	t.Parallel()
	if testing.Short() {
		t.Skip("make test-all AREA=impaired runs it")
	}
	w := newWorld(t, fourNodes)
	w.begin()
	reports := func(want bool) func() error {
		return func() error {
			out, _ := w.Exec(lab.NodeName(w.holder()), binary, "doctor")
			if strings.Contains(out, "but not through the tunnel") != want || (want && !strings.Contains(out, "Node n4")) {
				return fmt.Errorf("doctor says:\n%s", out)
			}
			return nil
		}
	}
	w.await(reports(false))
	w.nft(lab.Switch, "table bridge acl { chain forward { type filter hook forward priority 0; oifname n4 udp dport 4793 drop; }; }")
	w.await(reports(true))
}
