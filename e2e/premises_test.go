package e2e

import (
	"fmt"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

// startWithSpareVIPs returns a routed lab in which n1 holds the VIP of the pods' traffic. No route uses the spare VIPs,
// and they need no holder.
func startWithSpareVIPs(t *testing.T, spares ...string) *relayWorld {
	t.Helper()
	var args []string
	for _, spare := range spares {
		args = append(args, "--vip", spare)
	}
	w := &relayWorld{world: prepareFor(t, lab.Options{Routed: true, GatewayArgs: args}, families[:1]), sides: families[:1]}
	w.sh("n1", "ip link add spare up type veth peer name far; ip link set far up")
	w.must(w.StartAll())
	w.await(w.ready(lab.Agent, 1))
	w.moveTo(1)
	return w
}

// restarts runs a script on n1, and waits until its gateway has restarted.
func (w *world) restarts(script string) {
	w.t.Helper()
	started := w.status(lab.Gateway, 1).Started
	w.sh("n1", "%s", script)
	w.await(func() error {
		if w.status(lab.Gateway, 1).Started.Equal(started) {
			return fmt.Errorf("the gateway has not restarted after %q", script)
		}
		return nil
	})
}

func TestAHolderThatRestartsItselfLosesNoPacket(t *testing.T) {
	t.Parallel()
	type change struct{ name, spare, script, logs string }
	for _, c := range variants(1, []change{
		{"own address", "198.51.100.77@absent", "ip address add 198.51.100.77/24 dev spare", "198.51.100.77 has become this host's own address"},
		{"router", "198.51.100.77@absent", "ip route add default via 198.51.100.77 dev spare onlink metric 500", "198.51.100.77 has become this host's router"},
		{"anchor", "198.51.100.77,cloud,anchor=10.99.0.0/16", "ip address add 10.99.1.10/24 dev spare", "the anchor of 198.51.100.77 is now 10.99.1.10"},
		{
			"uplink", "198.51.100.77,cloud",
			"for to in 10.0.0.0/8 192.0.2.0/24 203.0.113.0/24; do ip route add $to via 10.0.1.1; done; ip route replace default dev spare",
			"the uplink of 198.51.100.77 is now spare",
		},
	}) {
		t.Run(c.name, func(t *testing.T) {
			w := startWithSpareVIPs(t, c.spare)
			w.loads = append(w.loads, w.startLoadOn(families[0], 1, 4))
			for _, j := range []int{2, 3} {
				w.awaitVIP(j, theVIP, "replicated", func(v status.VIP) bool { return v.Replication.InSync })
			}
			w.restarts(c.script)
			w.logs(lab.Gateway, 1, c.logs)
			w.awaitHolders(2, 3)
			w.moveTo(1)
			w.lostNothing()
		})
	}
}

func TestAHostThatFlapsCausesNoStormOfRestarts(t *testing.T) {
	t.Parallel()
	type flap struct{ name, add, remove string }
	for _, f := range variants(0, []flap{
		{"own address", "ip address add 198.51.100.77/24 dev spare", "ip address del 198.51.100.77/24 dev spare"},
		{"router", "ip route add default via 198.51.100.77 dev spare onlink metric 500", "ip route del default metric 500"},
	}) {
		t.Run(f.name, func(t *testing.T) {
			w := startWithSpareVIPs(t, "198.51.100.77@absent", "198.51.100.78@absent")
			w.restarts(f.add)
			w.moveTo(1)
			started := w.status(lab.Gateway, 1).Started
			w.sh("n1", "for _ in 1 2; do %s; sleep 3; %s; sleep 1; done", f.remove, f.add)
			if !w.status(lab.Gateway, 1).Started.Equal(started) {
				t.Fatal("the gateway restarted for a change that did not last")
			}
			w.awaitHolders(1)

			changed := time.Now()
			w.restarts("ip route add default via 198.51.100.78 dev spare onlink metric 600")
			if after := w.status(lab.Gateway, 1).Started.Sub(changed); after < 2*time.Second {
				t.Errorf("the second restart came after %v, as soon as a first one", after)
			}
		})
	}
}
