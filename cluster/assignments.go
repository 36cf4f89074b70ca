package cluster

import (
	"net/netip"
	"slices"
	"sync"
	"time"
)

// OwnerTracker decides which of a node's pods owns each IP address. This file gives it the reports of the CNI plugin, which
// knows a new pod's addresses before the API server does.

// assignmentTimeout is how long the CNI's report of an address waits for its pod to appear in the view (the cached API objects).
// A static pod never appears, because it has another UID in the API than the CNI sees.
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

// Assigned records that the node's CNI has given addresses to a pod. The CNI's report is authoritative: from the next Update on,
// that pod owns the addresses. If the view still shows an old pod with one of them, the old pod loses it. Without such a report,
// Update cannot tell a new pod from an old pod's recreated sandbox, and waits for the API server to show which (see RegainAfter).
//
// It is safe to call Assigned during Update.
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

// Inherit keeps a terminating pod from regaining an address that the previous agent has taken from it. saved are the pods of that
// agent's view, and owned reports whether its rules had a pod's address. Other pods are left alone, because the saved view can be
// newer than the rules. Call Inherit before the first Update.
func (t *OwnerTracker) Inherit(saved []Pod, owned func(Arrival) bool) {
	for _, p := range saved {
		if !p.Terminating || p.isHandWritten() {
			continue
		}
		for _, addr := range p.Addrs {
			if !owned(Arrival{UID: p.UID, Addrs: []netip.Addr{addr}}) {
				t.transferAddr([]Pod{p}, addr, "")
			}
		}
	}
}

// applyAssignments applies and removes the pending reports whose pods are in the view. It discards those that have timed out.
func (t *OwnerTracker) applyAssignments(pods []Pod, now time.Time) {
	t.assigned.mu.Lock()
	defer t.assigned.mu.Unlock()
	for addr, to := range t.assigned.to {
		switch {
		case now.Sub(to.at) > assignmentTimeout: // deleted below, without being applied
		case slices.ContainsFunc(pods, func(p Pod) bool { return p.UID == to.uid }):
			t.transferAddr(pods, addr, to.uid)
		default:
			continue
		}
		delete(t.assigned.to, addr)
	}
}

// transferAddr makes the pod with this UID the owner of addr. For every pod that lists the address, it forgets the recorded
// interface (t.links). It enters all of them but the new owner in t.gone, so that Update takes the address from them.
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
			// t.addrs is only an index of the addresses in t.links and t.gone.
			t.gone[who], t.addrs[addr] = &lostAddr{replaced: true}, true
		}
	}
}

func podIPOf(p *Pod, addr netip.Addr) PodIP {
	return PodIP{Addr: addr, Pod: p.Namespace + "/" + p.Name + "/" + p.UID}
}
