package view

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/podstore"
)

// The saved view has all pods, and not only the selected ones. Its route is in a file that has broken since.
func TestANarrowViewAppliesAndSavesOnlySelectedPods(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		payer := func(name string) cluster.Pod { return cluster.Pod{Name: name, Labels: map[string]string{"app": "pay"}} }
		older := saved
		older.Routes = []cluster.Route{{Name: "payments", PodSelector: &cluster.Selector{MatchLabels: payer("").Labels}}}
		older.Pods = []cluster.Pod{{Name: "a"}, payer("b")}
		applies := 0
		var pods []cluster.Pod
		v, source, _ := run(t, &older, func(v *View) {
			v.UseRoster(podstore.New("n1"))
			v.changed = func() {
				s, _ := v.Snapshot()
				pods = v.UpdatePods(s, nil)
				applies++
			}
		})
		expect := func(when string, want [3]int) {
			time.Sleep(maxSaveDelay)
			synctest.Wait()
			onDisk, _ := v.Saved()
			if got := [3]int{applies, len(pods), len(onDisk.Pods)}; got != want {
				t.Errorf("%s: applies, pods and saved pods are %v, want %v", when, got, want)
			}
		}
		expect("without the source", [3]int{1, 1, 2})
		now := broken
		source <- now
		expect("with the source", [3]int{2, 1, 1})
		now.Pods = []cluster.Pod{{Name: "c"}}
		source <- now
		expect("after an unselected pod", [3]int{2, 1, 1})
		now.Pods = []cluster.Pod{payer("c")}
		source <- now
		expect("after its selection", [3]int{3, 2, 2})
	})
}
