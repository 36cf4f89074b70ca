package arrivals

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"

	"github.com/sallyport/sallyport/cluster"
)

// A new pod should get its rules before the API server shows its addresses, which takes a while. So its node reports the
// addresses as soon as the CNI has assigned them. Such a report is an "arrival". It is checked against the view (the cached
// cluster state), and gets one of three states:
//   - Unconfirmed: the view lacks the pod on that node, or has another pod with one of the addresses.
//   - Accepted: the reported addresses are used for the pod.
//   - Obsolete: the API server now shows the pod's addresses, or its end.
//
// The last two both count as confirmed.

// ErrUnconfirmed means that the view did not confirm an arrival in time.
var ErrUnconfirmed = errors.New("the cluster state does not show the pod on this node, or shows another pod with its address")

// List has the reports of new pods' addresses that the API server does not show yet. It is safe for concurrent use.
type List struct {
	changed func()

	mu      sync.Mutex
	entries []*entry // the oldest first
}

// entry is one report: the addresses that a node's CNI has given to a pod.
type entry struct {
	cluster.Arrival
	state   cluster.ArrivalState // according to the view that is being applied
	applied chan struct{}        // closed when the kernel has a view that confirms the arrival
	done    bool                 // applied is closed
	waiting int                  // calls of Add and Renew that have not returned
}

// New returns an empty list, which calls changed when the view has to be applied again.
func New(changed func()) *List { return &List{changed: changed} }

// Add records an arrival, and returns once the pod's rules are in the kernel. An arrival that the view has not confirmed when
// ctx ends is forgotten. The arrival replaces the node's earlier arrivals of the same pod or with the same address.
func (l *List) Add(ctx context.Context, a cluster.Arrival) error {
	return l.wait(ctx, l.register(a, false))
}

// Renew is like Add, for a pod whose sandbox has just been created. It waits for the next view to be applied, even if the pod
// has had these addresses before.
func (l *List) Renew(ctx context.Context, a cluster.Arrival) error {
	return l.wait(ctx, l.register(a, true))
}

// Resume records an arrival that an earlier process has accepted. It does so at once, so that the first view already has the
// pod's addresses. The caller must call wait, which returns like Add.
func (l *List) Resume(a cluster.Arrival) (wait func(context.Context) error) {
	e := l.register(a, false)
	return func(ctx context.Context) error { return l.wait(ctx, e) }
}

func (l *List) wait(ctx context.Context, e *entry) error {
	defer l.release(e)
	select {
	case <-e.applied:
		return nil
	case <-ctx.Done():
		return ErrUnconfirmed
	}
}

// register returns the arrival's entry, with the caller counted as waiting for it. Unless replace is true, it reuses an equal
// entry.
func (l *List) register(a cluster.Arrival, replace bool) *entry {
	l.mu.Lock()
	defer l.mu.Unlock()
	if e := l.find(a); e != nil && !replace {
		e.waiting++
		return e
	}
	l.entries = slices.DeleteFunc(l.entries, func(e *entry) bool {
		isShared := func(addr netip.Addr) bool { return slices.Contains(a.Addrs, addr) }
		return e.Node == a.Node && (e.UID == a.UID || slices.ContainsFunc(e.Addrs, isShared))
	})
	e := &entry{Arrival: a, applied: make(chan struct{}), waiting: 1}
	l.entries = append(l.entries, e)
	l.changed()
	return e
}

func (l *List) find(a cluster.Arrival) *entry {
	for _, e := range l.entries {
		if e.UID == a.UID && e.Node == a.Node && slices.Equal(e.Addrs, a.Addrs) {
			return e
		}
	}
	return nil
}

func (l *List) release(e *entry) {
	l.mu.Lock()
	defer l.mu.Unlock()
	e.waiting--
	l.prune()
}

// prune drops the entries for which nobody waits, and which have no effect. Only an Accepted entry has an effect: it supplies the
// pod's addresses.
func (l *List) prune() {
	l.entries = slices.DeleteFunc(l.entries, func(e *entry) bool { return e.waiting == 0 && e.state != cluster.Accepted })
}

// IsAccepted reports whether the arrival's addresses are still used in place of those that the API server has yet to report.
func (l *List) IsAccepted(a cluster.Arrival) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	e := l.find(a)
	return e != nil && e.state == cluster.Accepted
}

// AddToPods returns the pods with the addresses of the accepted arrivals filled in. Call Applied when their rules are in the
// kernel.
func (l *List) AddToPods(pods []cluster.Pod) []cluster.Pod {
	return l.AddToPartialView(func([]netip.Addr) []cluster.Pod { return pods })
}

// AddToPartialView is AddToPods for a view that lacks some pods. podsWith gets the arrivals' addresses, and returns the view's
// pods. It must add any other pod that has one of those addresses, because such a pod contradicts an arrival.
func (l *List) AddToPartialView(podsWith func(claimed []netip.Addr) []cluster.Pod) []cluster.Pod {
	l.mu.Lock()
	defer l.mu.Unlock()
	all := make([]cluster.Arrival, len(l.entries))
	var claimed []netip.Addr
	for i, e := range l.entries {
		all[i] = e.Arrival
		claimed = append(claimed, e.Addrs...)
	}
	pods, states := cluster.WithArrivals(podsWith(claimed), all)
	for i, e := range l.entries {
		e.state = states[i]
	}
	l.prune()
	return pods
}

// Applied tells the list that the rules for the result of the last AddToPods are in the kernel. It wakes the calls of Add and
// Renew whose arrivals that result confirmed.
func (l *List) Applied() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, e := range l.entries {
		if e.state != cluster.Unconfirmed && !e.done {
			e.done = true
			close(e.applied)
		}
	}
}
