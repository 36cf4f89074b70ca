package k8s

import (
	"slices"

	"github.com/sallyport/sallyport/e2e/cluster"
)

// coveredList checks that the scenario covered a kind of list: the agents and the gateways got their pods that way.
func (w *world) coveredList(want cluster.ListKind) {
	w.t.Helper()
	for _, account := range []string{"sallyport-agent", "sallyport-gateway"} {
		kinds, err := w.API.Lists("system:serviceaccount:"+namespace+":"+account, "pods")
		w.must(err)
		if !slices.Contains(kinds, want) {
			w.t.Errorf("%s got no %s list of pods, only %v", account, want, kinds)
		}
	}
}
