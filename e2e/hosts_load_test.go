package e2e

import (
	"fmt"
	"net"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/lab"
)

// TestManyNamesCostMicroseconds: with 500 names that begin as its own does, a selected pod's question for any other name
// costs about as much as another pod's. It measures processor time: to send, a packet goes all the way to the name
// server's socket in the sender's own.
func TestManyNamesCostMicroseconds(t *testing.T) {
	t.Parallel()
	const names, questions, rounds = 500, 500, 41
	name := func(i int) string { return fmt.Sprintf("api.p%03d.example", i) }
	w, z := hosts(t, lab.Options{GatewayNodes: []int{1}}, byHost)
	z.Set(theHost, partner.String())
	w.begin()
	pods := []string{selected(2), unselected(2)}
	var conns []net.Conn
	for _, pod := range pods {
		conns = append(conns, w.resolver(pod, "udp").conn)
	}
	// The one that is compared longest: it differs from a route's name in its last letter.
	text, err := new(dns.Msg).SetQuestion(strings.TrimSuffix(name(names-1), "e")+"x.", dns.TypeA).Pack()
	w.must(err)
	// ratio is the median of short rounds that take turns, since the host's speed changes within seconds.
	ratio := func(when string) float64 {
		var own, ratios []float64
		for range rounds {
			var took [2]float64
			for i, c := range conns {
				took[i] = spent(t, func() {
					for range questions {
						_, _ = c.Write(text) // answers are left where they are
					}
				})
			}
			own, ratios = append(own, took[0]/questions), append(ratios, took[0]/took[1])
		}
		slices.Sort(own)
		slices.Sort(ratios)
		t.Logf("%s: a selected pod's question takes %.1f µs of a processor, %.2f times as much as another pod's", when, own[rounds/2], ratios[rounds/2])
		return ratios[rounds/2]
	}
	few := ratio("2 names")
	routes := "payments"
	for first := 0; first < names; first += 100 { // a route has 128 destinations at most
		spec := byHost
		for i := first; i < first+100; i++ {
			spec += fmt.Sprintf("- {host: %s}\n", name(i))
		}
		route := fmt.Sprint("more-", first)
		w.must(w.Manifests.WriteRoute(route, spec))
		routes += "," + route
	}
	w.must(w.Annotate(selected(2), routes))
	pod := w.resolver(selected(2), "udp").lossy()
	for i := range names { // that have no address: the agent says SERVFAIL, the cluster's DNS NXDOMAIN
		w.await(func() error {
			if got := pod.addresses(strings.ToUpper(name(i))); got != "SERVFAIL" {
				return fmt.Errorf("%s is %s", name(i), got)
			}
			return nil
		})
	}
	if many := ratio("500 names"); many > 1.5*few {
		t.Errorf("500 names make a question cost %.2f times as much as 2 do", many/few)
	}
	branches := func() int {
		chains, err := w.Exec(lab.NodeName(2), "nft", "list", "chains", "ip")
		w.must(err)
		return strings.Count(chains, "asked-udp-3-")
	}
	if branches() == 0 {
		t.Error("the chains have no branches")
	}
	for first := 0; first < names; first += 100 {
		w.must(w.Manifests.Remove("EgressRoute", "", fmt.Sprint("more-", first)))
	}
	w.await(func() error {
		if n := branches(); n > 0 {
			return fmt.Errorf("%d branches are left", n)
		}
		return nil
	})
}

// spent is the processor time of this thread, in µs.
func spent(t *testing.T, do func()) float64 {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	now := func() float64 {
		var used unix.Timespec
		if err := unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &used); err != nil {
			t.Fatal(err)
		}
		return float64(used.Nano()) / 1000
	}
	began := now()
	do()
	return now() - began
}
