package gateway

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/host/priority"
)

// keepConnectedPods brings the pods whose connections an earlier run has left in the kernel into the first view. They may
// no longer be selected. Their replies still need a route, and the first sweep would take them for deleted pods.
func (r *Replica) keepConnectedPods() error {
	if r.sweeper.owners != nil {
		return nil
	}
	_, err := conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
		if e.Zone == r.cfg.SNAT.Zone {
			r.pods.Keep(e.Pod())
		}
		return false
	})
	return err
}

// keepPod brings the pod of a replicated connection into the view.
func (r *Replica) keepPod(addr netip.Addr) {
	if r.pods.Keep(addr) {
		r.loop.Kick()
	}
}

// withPod returns the view with the pod that a trace asks about, which may be unselected.
func (r *Replica) withPod(view cluster.Snapshot, namespace, name string) cluster.Snapshot {
	if shown, _ := view.FindPod(namespace, name); shown == nil {
		if pod, exists := r.pods.Find(namespace, name); exists {
			view.Pods = append(slices.Clip(view.Pods), pod)
		}
	}
	return view
}

// garbagePerVIP is what a VIP's heartbeats allocate in about ten seconds.
const garbagePerVIP = 512 << 10

// manyPods is where the view becomes most of a gateway's memory.
const manyPods = 50_000

func (r *Replica) spareMemory() {
	if r.pods.Len() > manyPods {
		priority.CollectSooner()
	}
}
