package e2e

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// startCalls lets the partner call a pod of the worker.
func (w *relayWorld) startCalls() {
	w.t.Helper()
	_, err := w.Serve(unselected(4))
	w.must(err)
	w.called(w.sides, 4)
	for _, s := range w.sides {
		for port, every := range map[uint16]time.Duration{callbackPort: pace, pushPort: 0} {
			w.await(func() error {
				call, err := w.StartCall(s.partner, netip.AddrPortFrom(s.vip, port), every)
				if err == nil {
					w.calls = append(w.calls, call)
				}
				return err
			})
		}
	}
}

// takesFastPath waits until a transfer from the worker bypasses netfilter there and on the holder. It may need several
// connections: with two uplinks, half of them leave the holder through netfilter (docs/reference/fast-path.md).
func (w *relayWorld) takesFastPath(holder int) {
	w.t.Helper()
	stop := func() error { return nil }
	w.await(func() error {
		w.must(stop())
		stop = w.bulk(selected(4))
		before := w.besideAt(holder).PacketsOut
		return lab.Await(2*time.Second, func() error {
			if sent := w.besideAt(holder).PacketsOut - before; sent < enough {
				return fmt.Errorf("the fast path of n%d sent %d packets to the partner", holder, sent)
			}
			return nil
		})
	})
	w.goesBeside(4)
	w.passesBeside(holder)
	w.must(stop())
}

// resolvesNames checks a route by name, whose addresses the worker gets from the holder.
func (w *relayWorld) resolvesNames(z *lab.Zone) {
	w.t.Helper()
	z.Set("api.pay.example", lab.PublicAddr.String())
	w.must(w.Partner.Admit(netip.PrefixFrom(theVIP, 32)))
	w.must(w.Manifests.WriteRoute("resolved", `{vip: 192.0.2.10, namespaceSelector: {}, destinations: [{host: api.pay.example}]}`))
	w.must(w.Annotate(selected(4), "payments,resolved"))
	w.seenEventually(selected(4), lab.PublicAddr, theVIP, w.OwnAddrs(4)...)
}

// startWithNames is startRelayWorld with a DNS server on the worker.
func startWithNames(t *testing.T, o lab.Options, sides []side) (*relayWorld, *lab.Zone) {
	t.Helper()
	o.Routed, o.Everyday = true, true
	w, z := &relayWorld{world: prepareFor(t, o, sides), sides: sides}, lab.NewZone()
	w.Options.Env = append(w.Options.Env, "SALLYPORT_NAMES_SERVER="+atDNS(w.world, 4).String())
	w.must(z.Serve(w.Lab, "n4", atDNS(w.world, 4)))
	t.Cleanup(z.Close)
	w.begin()
	return w, z
}

func TestRoutedVIPsWorkWithTwoUplinks(t *testing.T) {
	t.Parallel()
	repeats(t, "TestARoutedHandoverLosesNothingWhereverTheRouteLeads")
	w, z := startWithNames(t, lab.Options{TwoUplinks: true}, families)
	w.moveTo(1)
	w.startCalls()
	w.startLoads(2, 4)
	w.takesFastPath(1)
	w.moveTo(2) // relayed from both uplinks of n1
	w.resolvesNames(z)
	w.must(w.RouteVIPs(2))
	w.takesFastPath(2)
	w.lostNothing()

	w.startLoads(4)
	w.must(w.CutUplink(2, "eth0"))
	w.flows()
	w.awaitHolders(2)
	w.must(w.CutUplink(2, "eth1"))
	w.awaitHolders(1, 3)
	w.must(w.RouteVIPs(3))
	w.flows()
	w.keptConnections()
}

// The holder's uplink fails, and the gateways still reach each other by another interface.
func TestARoutedVIPLeavesAHolderWithoutADefaultRoute(t *testing.T) {
	t.Parallel()
	w := startRelayWorld(t, lab.Options{TwoUplinks: true}, families[:1])
	w.moveTo(2)
	w.startLoads(4)
	_, err := w.Exec("n2", "sh", "-ec", "ip route add 10.0.0.0/12 via 10.0.2.1 src 10.2.0.2; ip route replace default via 10.1.2.1 src 10.2.0.2")
	w.must(err)
	w.flows()
	w.must(w.CutUplink(2, "eth1"))
	w.awaitHolders(1, 3)
	w.flows()
	w.keptConnections()
}

func TestAPoolHasRoutedAndARPVIPs(t *testing.T) {
	t.Parallel()
	repeats(t, "TestPools")
	pool := []netip.Addr{theVIP, theVIP.Next(), netip.MustParseAddr("172.30.0.10")}
	w := newWorld(t, lab.Options{Routed: true, Everyday: true, VIPs: pool})
	w.must(w.Manifests.WriteRoute("payments", poolSpec(pool, "")))
	var pods []string
	for _, vip := range pool {
		pods = append(pods, w.podWith("web", 4, vip, pool))
	}
	w.begin()
	streams := w.streamsOf(pods, partner, pool)
	for _, vip := range pool {
		w.allInStep()
		holder := w.holderOf(vip)
		w.must(w.gateway(holder).Kill())
		w.holderOf(vip, others(w.Options.GatewayNodes, holder)...)
		w.survive(streams)
		w.restartGateway(holder)
	}
	w.noLeak()
}
