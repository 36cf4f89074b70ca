package e2e

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/agent/leftovers"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/snat"
	"github.com/sallyport/sallyport/vip/fence"
	"github.com/sallyport/sallyport/vip/layer2"
	"github.com/sallyport/sallyport/vip/relay"
)

// An agent's routing tables are 5301 to 5330, 5363 and 5364.
var ofAGateway = regexp.MustCompile(`.*(sally_(gw|fence|relay|routed|segment_gw)|sally-(vip|split)|(lookup|table) 53(00|3[1-9]|[45789]\d|6[0-25-9])).*`)

// gatewayState lists the kernel objects of a gateway on a node.
func (w *world) gatewayState(j int) string {
	listed, err := w.Exec(lab.NodeName(j), "sh", "-ec",
		"nft list tables; iptables-save; ip6tables-save; ip rule; ip -6 rule; ip route show table all; ip link; tc filter show dev lo ingress")
	w.must(err)
	return strings.Join(ofAGateway.FindAllString(listed, -1), "\n")
}

func (w *world) hasNoGatewayState(j int) error {
	if left := w.gatewayState(j); left != "" {
		return fmt.Errorf("n%d still has a gateway's state:\n%s", j, left)
	}
	return nil
}

// leftoverChecks returns a function that does an agent's check on a node, after it has advanced its own clock.
func (w *world) leftoverChecks(j int) func(later time.Duration) {
	r := leftovers.Remover{Tunnel: tunnel.DefaultConfig(), Log: slog.New(slog.DiscardHandler)}
	w.in(lab.NodeName(j), func() (err error) {
		if r.Host, err = layer2.Open(); err != nil {
			return err
		}
		if r.Fence, err = fence.New(r.Host); err != nil {
			return err
		}
		r.Routes, err = vxlan.New(r.Tunnel, r.Log)
		return err
	})
	w.t.Cleanup(func() {
		w.must(errors.Join(r.Routes.Close(), r.Fence.Stop()))
		r.Host.Close()
	})
	now := time.Now()
	return func(later time.Duration) {
		now = now.Add(later)
		w.in(lab.NodeName(j), func() error { return r.Check(w.t.Context(), now) })
	}
}

func TestAFormerGatewaysNodeServesNewPods(t *testing.T) {
	w := inAreaNetworks(t)
	// Calico's WireGuard sets src_valid_mark, and RHEL gives new interfaces a strict filter.
	w.sh("n1", "sysctl -qw net.ipv4.conf.all.src_valid_mark=1 net.ipv4.conf.cni0.rp_filter=1")
	w.begin()
	w.moveTo(1)
	w.works()
	for _, f := range w.flows {
		s, err := w.StartStream(f.pod, f.to, 4*pace)
		w.must(err)
		w.streams = append(w.streams, s)
	}
	w.allFollow()
	w.must(w.gateway(1).Kill())

	pod, err := w.AddPod(lab.PodSpec{Name: "late", Node: 1, Annotations: map[string]string{lab.RoutesAnnotation: "red"}})
	w.must(err)
	_, err = w.Serve("late")
	w.must(err)
	w.must(w.Manifests.WriteService("hooks", "red-hooks", []netip.Addr{pod.Addr, lab.Twin(pod.Addr)},
		lab.Called{Name: "ask", Protocol: "TCP", Port: callbackPort, Target: lab.TCPPort}))
	for _, f := range families {
		w.flows = append(w.flows, tenantFlow{"late", f.partner, f.inFamily(redBlock.Addr())})
	}
	w.await(func() error { return w.hasNoGatewayState(1) })
	w.works()
	w.content(lab.Agent, 1)

	_, err = w.StartGateway(1)
	w.must(err)
	w.awaitReady()
	w.moveTo(1)
	w.works()
}

func TestAFormerGatewayKeepsItsConnectionsForItsReturn(t *testing.T) {
	w := longLeakTest(t)
	w.createRoute(noTimestamp)
	w.runAgent()
	w.isSteered(selected(2))
	var streams []*lab.Stream
	for _, f := range families {
		s, err := w.StartStream(selected(2), f.public, pace)
		w.must(err)
		streams = append(streams, s)
	}
	check := w.leftoverChecks(1)
	stays := func(when string, length time.Duration) {
		check(0)
		check(length)
		if !strings.Contains(w.gatewayState(1), "table ip "+snat.TableName) {
			t.Fatalf("%s, and its rules are gone", when)
		}
	}
	stays("the gateway runs", time.Hour)
	w.must(w.gateway(1).Stop())
	stays("the gateway restarts", leftovers.Grace-time.Second)
	check(time.Second)
	w.must(w.hasNoGatewayState(1))
	_, err := w.StartGateway(1)
	w.must(err)
	w.holder()
	w.survive(streams)

	w.must(w.gateway(1).Kill())
	w.shell("n1", "nft flush ruleset")
	check(0)
	check(leftovers.Grace)
	w.must(w.hasNoGatewayState(1))
}

func TestAFormerGatewayRelaysWhileTheRouterNeedsIt(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-all AREA=labs")
	}
	t.Parallel()
	w := startRelayWorld(t, lab.Options{}, families)
	w.moveTo(2)
	w.must(w.RouteVIPs(1))
	w.must(w.gateway(1).Stop())
	w.Options.GatewayNodes = []int{2, 3}
	w.startLoads(1, 4)
	check := w.leftoverChecks(1)
	for range 4 {
		check(leftovers.RelayGrace)
		if !strings.Contains(w.gatewayState(1), relay.RoutedRelayName) {
			t.Fatal("a relay that is in use was removed")
		}
		w.flows()
	}
	if strings.Contains(w.gatewayState(1), snat.TableName) {
		t.Error("the SNAT rules stay with the relay")
	}
	w.must(w.RouteVIPs(2))
	w.await(func() error {
		check(leftovers.RelayGrace)
		return w.hasNoGatewayState(1)
	})
	w.lostNothing()

	w.must(errors.Join(w.gateway(2).Stop(), w.gateway(3).Stop()))
	check = w.leftoverChecks(2)
	await.True(t, "a relay without a holder is removed, although packets arrive", func() bool {
		for _, f := range families {
			w.sendDatagram(lab.Router, netip.AddrPortFrom(f.vip, bystanderPort), nil)
		}
		check(leftovers.RelayGrace)
		return w.hasNoGatewayState(2) == nil
	})
}

func TestAFormerGatewayRelaysUntilTheCloudHasMovedTheVIP(t *testing.T) {
	if testing.Short() {
		t.Skip("make test-all AREA=labs")
	}
	t.Parallel()
	w := startRelayWorld(t, anchoredCloud(), families)
	w.moveTo(1)
	w.settles()
	w.startLoads(1, 4)
	w.Cloud.Fail(1, 2, 3)
	w.must(w.gateway(1).Kill())
	w.awaitHolders(2, 3)
	check := w.leftoverChecks(1)
	for range 4 {
		w.flows()
		check(leftovers.RelayGrace)
	}
	if left := w.gatewayState(1); strings.Contains(left, snat.TableName) || !strings.Contains(left, fence.TableName) {
		t.Fatalf("want the fence without the SNAT rules, have:\n%s", left)
	}
	w.Cloud.Fail()
	w.settles()
	await.True(t, "the relay and the fence are removed", func() bool {
		check(leftovers.RelayGrace)
		return !strings.Contains(w.gatewayState(1), "sally_") // the agent keeps the device sally-vip
	})
	w.flows()
	w.keptConnections()
}
