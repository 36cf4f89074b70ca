package e2e

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

// TestManyNamesCostMicroseconds: with 500 names that begin as its own does, a selected pod's lookup of any other name
// takes about as long as with 2.
func TestManyNamesCostMicroseconds(t *testing.T) {
	t.Parallel()
	const queries, rounds = 100, 41
	const other = "api.p499.examplx" // the one that is compared longest
	few, many := labWithNames(t, 0, other), labWithNames(t, 500, other)
	pods := []*resolver{few.resolver(unselected(2), "udp"), few.resolver(selected(2), "udp"), many.resolver(selected(2), "udp")}
	// All pods take turns in short rounds, since the host's speed changes within seconds.
	var took [rounds][3]float64
	for round := range rounds {
		for i, pod := range pods {
			began := time.Now()
			for range queries {
				pod.addresses(other)
			}
			took[round][i] = float64(time.Since(began).Microseconds()) / queries
		}
	}
	compare := func(what string, pod, baseline int) float64 {
		var added, ratios []float64
		for _, round := range took {
			added, ratios = append(added, round[pod]-round[baseline]), append(ratios, round[pod]/round[baseline])
		}
		slices.Sort(added)
		slices.Sort(ratios)
		t.Logf("%s: a lookup takes %.0f µs longer, or %.2f times as long", what, added[rounds/2], ratios[rounds/2])
		return ratios[rounds/2]
	}
	compare("2 names against an unselected pod", 1, 0)
	compare("500 names against an unselected pod", 2, 0)
	if ratio := compare("500 names against 2", 2, 1); ratio > 1.5 {
		t.Errorf("500 names make a lookup take %.2f times as long as 2 do", ratio)
	}
}

// labWithNames starts a lab whose selected pod on node 2 has that many further names. No route has the name other.
func labWithNames(t *testing.T, names int, other string) *world {
	w, z := hosts(t, lab.Options{GatewayNodes: []int{1}}, byHost)
	z.Set(theHost, partner.String())
	z.Set(other, "198.51.100.1")
	w.begin()
	routes := "payments"
	for first := 0; first < names; first += 100 { // a route has 128 destinations at most
		spec := byHost
		for i := first; i < first+100; i++ {
			name := fmt.Sprintf("api.p%03d.example", i)
			z.Set(name, partner.String())
			spec += fmt.Sprintf("- {host: %s}\n", name)
		}
		route := fmt.Sprint("more-", first)
		w.must(w.Manifests.WriteRoute(route, spec))
		routes += "," + route
	}
	w.must(w.Annotate(selected(2), routes))
	w.await(func() error {
		s := w.status(lab.Agent, 2)
		if i := slices.IndexFunc(s.Routes, func(r status.Route) bool { return r.Pods == 0 }); i >= 0 || len(s.Names) <= names {
			return fmt.Errorf("the agent has %d names and the routes %v", len(s.Names), s.Routes)
		}
		return nil
	})
	return w
}
