//go:build vm

package e2e

import (
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/steer"
)

func TestVMNetworkIPVSLeaks(t *testing.T) {
	w := newLeakWorld(t)
	toPod := netip.MustParseAddr("10.96.0.20")
	toPublic := netip.MustParseAddr("10.96.0.21")
	_, err := w.Serve(unselected(1))
	w.must(err)
	w.run("n2", "ip link add kube-ipvs0 type dummy")
	for service, endpoint := range map[netip.Addr]netip.Addr{toPod: w.addrOf(unselected(1)), toPublic: lab.PublicAddr} {
		w.run("n2", "ip address add %[1]s/32 dev kube-ipvs0; ipvsadm -A -t %[1]s:%[3]d -s rr; ipvsadm -a -t %[1]s:%[3]d -r %[2]s -m", service, endpoint, lab.TCPPort)
	}
	w.run("n2", "sysctl -qw net.ipv4.vs.conntrack=1")
	w.createRoute(beforeTheBoot)
	early := w.leak(selected(2))
	w.runAgent()
	w.areEnded("a new node", early)
	w.must(w.agent(2).Stop())
	w.must(w.Annotate(unselected(2), "missing"))
	w.runAgent()
	for pod, counter := range map[string]string{selected(2): steer.ByIPVS, unselected(2): steer.NoRoute} {
		await.True(t, "a packet counts as "+counter, func() bool {
			if as, err := w.SeenAs(pod, toPublic, time.Second); err == nil {
				t.Fatalf("%s has reached the partner as %s", pod, as)
			}
			return w.status(lab.Agent, 2).Dropped[counter].Packets > 0
		})
		w.seenEventually(pod, toPod, w.addrOf(pod))
	}
	w.must(w.Annotate(unselected(2), ""))
	w.seenEventually(unselected(2), toPublic, w.NodeIP(2))
}
