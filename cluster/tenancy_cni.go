package cluster

import (
	"net/netip"
	"slices"
	"sync"
	"time"
)

// assignmentTimeout is how long an assignment waits for the view to show its pod. The view never shows a static pod
// under the UID that the CNI knows.
const assignmentTimeout = time.Minute

// assignments are the addresses that the CNI has assigned and that Settle has not taken in yet.
type assignments struct {
	mu sync.Mutex
	to map[netip.Addr]assignment
}

type assignment struct {
	uid string
	at  time.Time
}

// Assigned records that the node's CNI has given addresses to a pod. That ends the guessing: the pod need not wait for
// ReturnAfter, and no other pod that the view shows with one of the addresses gets it back. It is safe to call Assigned
// during Settle.
func (t *Tenancy) Assigned(a Arrival, now time.Time) {
	t.assigned.mu.Lock()
	defer t.assigned.mu.Unlock()
	if t.assigned.to == nil {
		t.assigned.to = map[netip.Addr]assignment{}
	}
	for _, addr := range a.Addrs {
		t.assigned.to[addr] = assignment{uid: a.UID, at: now}
	}
}

// takeAssignments applies the assignments whose pods the view shows.
func (t *Tenancy) takeAssignments(pods []Pod, now time.Time) {
	t.assigned.mu.Lock()
	defer t.assigned.mu.Unlock()
	for addr, to := range t.assigned.to {
		switch {
		case now.Sub(to.at) > assignmentTimeout:
		case slices.ContainsFunc(pods, func(p Pod) bool { return p.UID == to.uid }):
			t.handOver(pods, addr, to.uid)
		default:
			continue
		}
		delete(t.assigned.to, addr)
	}
}

func (t *Tenancy) handOver(pods []Pod, addr netip.Addr, uid string) {
	if t.gone == nil {
		t.gone, t.addrs = map[Tenant]*absence{}, map[netip.Addr]bool{}
	}
	for i := range pods {
		p := &pods[i]
		if !slices.Contains(p.Addrs, addr) {
			continue
		}
		who := tenantOf(p, addr)
		delete(t.homes, who)
		delete(t.gone, who)
		if p.UID != uid {
			t.gone[who], t.addrs[addr] = &absence{replaced: true}, true
		}
	}
}

func tenantOf(p *Pod, addr netip.Addr) Tenant {
	return Tenant{Addr: addr, Pod: p.Namespace + "/" + p.Name + "/" + p.UID}
}
