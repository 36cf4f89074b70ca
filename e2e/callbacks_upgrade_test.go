package e2e

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/released"
)

// callIn begins a connection that asks, and one in which the pod talks.
func (w *world) callIn() (calls []*lab.Stream) {
	w.t.Helper()
	w.await(func() error {
		asks, err := w.StartCall(partner, netip.AddrPortFrom(theVIP, callbackPort), pace)
		if err == nil {
			calls = append(calls, asks)
		}
		return err
	})
	hears, err := w.StartCall(partner, netip.AddrPortFrom(theVIP, pushPort), 0)
	w.must(err)
	return append(calls, hears)
}

// Established callbacks go on while all gateways and agents are exchanged, one after the other.
func TestCallbacksOutliveAnUpgrade(t *testing.T) {
	t.Parallel()
	repeats(t, "TestACallbackOutlivesItsHolder")
	w := startFor(t, lab.Options{GatewayArgs: unhurried}, families[:1])
	_, err := w.Serve(unselected(2))
	w.must(err)
	w.called(families[:1], 2)
	calls := w.callIn()
	for _, role := range []lab.Role{lab.Gateway, lab.Agent} {
		for _, j := range w.Options.GatewayNodes {
			w.agree(w.Options.GatewayNodes)
			w.exchange(role, j, binary)
			w.callsGoOn(calls)
		}
	}
	w.noLeak()
}

// A gateway of a release without callbacks gets all other connections, and is named. Where it holds the VIP nobody
// hears a partner, until it is upgraded.
func TestAGatewayThatKnowsNoCallbacksIsNamed(t *testing.T) {
	t.Parallel()
	repeats(t, "./flows/stream TestReleasedStandbysAreToldOfAllButCallbacks")
	old := released.Program(t, "0.1.0")
	w := newWorld(t, lab.Options{IPv4Only: true, GatewayArgs: []string{"--timing", "wan"}}) // which both know
	_, err := w.Serve(unselected(2))
	w.must(err)
	w.called(families[:1], 2)
	for j := 1; j <= w.Options.Nodes; j++ {
		program := binary
		if j == 3 {
			program = old
		}
		_, err := w.StartOf(program, lab.Gateway, j)
		w.must(err)
		_, err = w.StartAgent(j)
		w.must(err)
	}
	w.awaitReady()
	handOver := func(to int) {
		t.Helper()
		w.agree(w.Options.GatewayNodes)
		if holder := w.holder(); holder != to {
			w.await(func() error {
				_, err := w.handOver(holder, "--to", lab.NodeName(to))
				return err
			})
			w.awaitHolder(to)
		}
	}
	handOver(1)
	w.seenEventually(selected(2), partner, theVIP)
	out, err := w.StartListening(selected(2), partner)
	w.must(err)
	w.callsGoOn(w.callIn())
	w.await(w.names(lab.Gateway, "EgressRoute payments: spec.callbacks: callbacks to 192.0.2.10 will fail after a takeover by gateway n3"))

	handOver(3)
	w.goesOn(out)
	if seen, err := w.calls(partner, netip.AddrPortFrom(theVIP, callbackPort)); err == nil {
		t.Errorf("a gateway that knows no callbacks leads one to a pod, which sees %s", seen)
	}
	w.await(w.names(lab.Gateway, "EgressRoute payments: spec.callbacks: callbacks to 192.0.2.10 get no answer from the holder, gateway n3"))
	w.exchange(lab.Gateway, 3, binary)
	w.goesOn(out)
	w.callsGoOn(w.callIn())
	w.noLeak()
}
