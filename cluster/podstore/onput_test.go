package podstore

import (
	"testing"

	"github.com/sallyport/sallyport/cluster"
)

func TestOnlyTheAwaitedPodIsAnnounced(t *testing.T) {
	r := New("n1")
	calls := 0
	put := func(uid, node string, want int) {
		t.Helper()
		r.Put(Pack(&cluster.Pod{Namespace: "shop", Name: "pay", UID: uid, Node: node}))
		if calls != want {
			t.Fatalf("%d calls after pod %s on node %q, want %d", calls, uid, node, want)
		}
	}
	stop := r.OnPut("new", func() { calls++ })
	r.OnPut("new", func() { t.Error("a stopped wait was called") })()
	put("old", "n2", 0)
	put("new", "", 1)
	put("new", "n2", 2)
	put("new", "n2", 2)
	stop()
	put("new", "n3", 2)
}
