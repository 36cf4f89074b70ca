package cluster

import (
	"net/netip"
	"slices"
	"sync"
	"time"
)

// OwnerTracker decides which of a node's pods owns each IP address. This file gives it the reports of the CNI plugin, which
// knows a new pod's addresses before the API server does.

// assignmentTimeout is how long the CNI's report of an address is kept while its pod is missing from the view (the cached API
// objects). The limit is needed because a static pod has another UID in the API than the CNI sees.
const assignmentTimeout = time.Minute

// assignments are the CNI's reports of new pod addresses that OwnerTracker.Update has not applied yet.
type assignments struct {
	mu sync.Mutex
	to map[netip.Addr]assignment
}

// assignment is the pod that the CNI gave an address to, and when that was reported.
type assignment struct {
	uid string
	at  time.Time
}

// Assigned records that the node's CNI has given addresses to a pod. The CNI's report is authoritative. From the next Update
// on, the pod owns the addresses, without the usual delay (ReturnAfter) for an address that has changed its interface, and any
// other pod that the view still shows with one of them loses it. It is safe to call Assigned during Update.
func (t *OwnerTracker) Assigned(a Arrival, now time.Time) {
	t.assigned.mu.Lock()
	defer t.assigned.mu.Unlock()
	if t.assigned.to == nil {
		t.assigned.to = map[netip.Addr]assignment{}
	}
	for _, addr := range a.Addrs {
		t.assigned.to[addr] = assignment{uid: a.UID, at: now}
	}
}

// applyAssignments applies and removes the pending reports whose pods are in the view. It discards those that have timed out.
func (t *OwnerTracker) applyAssignments(pods []Pod, now time.Time) {
	t.assigned.mu.Lock()
	defer t.assigned.mu.Unlock()
	for addr, to := range t.assigned.to {
		switch {
		case now.Sub(to.at) > assignmentTimeout:
		case slices.ContainsFunc(pods, func(p Pod) bool { return p.UID == to.uid }):
			t.transferAddr(pods, addr, to.uid)
		default:
			continue
		}
		delete(t.assigned.to, addr)
	}
}

// transferAddr makes the pod with this UID the owner of addr. It forgets the recorded interface of every pod that lists the
// address, and marks the others as replaced, so that Update takes the address from them.
func (t *OwnerTracker) transferAddr(pods []Pod, addr netip.Addr, uid string) {
	if t.gone == nil {
		t.gone, t.addrs = map[PodIP]*lostAddr{}, map[netip.Addr]bool{}
	}
	for i := range pods {
		p := &pods[i]
		if !slices.Contains(p.Addrs, addr) {
			continue
		}
		who := podIPOf(p, addr)
		delete(t.links, who)
		delete(t.gone, who)
		if p.UID != uid {
			t.gone[who], t.addrs[addr] = &lostAddr{replaced: true}, true
		}
	}
}

func podIPOf(p *Pod, addr netip.Addr) PodIP {
	return PodIP{Addr: addr, Pod: p.Namespace + "/" + p.Name + "/" + p.UID}
}
