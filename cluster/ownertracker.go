package cluster

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
)

// OwnerTracker tracks which of a node's pods still own their IP addresses. The API server learns late that a pod is gone, but the
// node's interfaces and routes show it at once. So a pod loses its address when its interface or kernel route disappears. The
// next pod with that address then inherits no EgressRoute, even while the API still shows the old pod.
type OwnerTracker struct {
	// links has the interface of each pod address that is in use.
	links map[PodIP]PodLink
	// gone has the pods that have lost an address.
	gone  map[PodIP]*lostAddr
	addrs map[netip.Addr]bool // the addresses in links and gone, for a quick test of whether an address is tracked at all

	assigned assignments // the addresses that the CNI plugin has reported for new pods; see Assigned
}

// PodIP is one pod together with one of its addresses.
type PodIP struct {
	Addr netip.Addr
	Pod  string // namespace/name/uid
}

// PodLink is the node's interface through which a pod's address is reached, such as the host end of its veth.
type PodLink struct {
	Interface int // ifindex
	// Routed is true if the address has a host route to the interface. The pod then loses the address with that route. A bridge
	// forgets the address of a silent pod, so a pod without such a route loses its address only with the interface.
	Routed bool
	// Learned is true if only BPF programs show the interface, because they have seen the pod's packets on it, as with Cilium.
	// Those programs watch only the pods that the agent knows. So such an address may be in use although NodeNetwork lacks it.
	Learned bool
}

// NodeNetwork is what a node's routes, bridge ports and neighbours show of its pods.
type NodeNetwork struct {
	LinkOf     map[netip.Addr]PodLink // the interface of each pod address
	Interfaces map[int]bool           // the indexes of all interfaces
	// NoPodSinceBoot means that no pod has been allowed to start since the node booted, except the Bystanders. Every other pod
	// address in the cluster state is then from before the boot, and may go to another pod.
	NoPodSinceBoot bool
	Bystanders     []Arrival
}

// lostAddr records that a pod's interface or route is gone.
type lostAddr struct {
	link  PodLink   // the interface that is gone; zero after a boot
	other PodLink   // the interface at which the address has appeared since; zero if none
	since time.Time // when other last changed
	// replaced means that the CNI has given the address to another pod.
	replaced bool
}

// OwnerUpdate is the result of Update.
type OwnerUpdate struct {
	Pods []Pod // each with the addresses that it still owns; read-only
	// Lost are the pods that lost an address in this call, and Regained those that regained one.
	Lost     []PodIP
	Regained []PodIP
	// RecheckIn is how soon to call Update again even if nothing changes; zero means never.
	RecheckIn time.Duration
}

// RegainAfter is how long a pod waits to regain an address that has reappeared on another interface. Either the pod's sandbox was
// recreated, or a new pod has the address. If the API still shows the old pod after this time, the sandbox was recreated.
const RegainAfter = 10 * time.Second

// RegainUnseenAfter replaces RegainAfter if NodeNetwork does not show the address at all, as after a boot. With some CNIs,
// NodeNetwork never shows a pod's address.
const RegainUnseenAfter = time.Minute

// Update compares the pods of the cluster state with the node's network, and returns the pods without the addresses that they
// have lost. For an address that the network has never shown, Update trusts the cluster state.
//
// podsAreCurrent means that the pods come from the API server, and not from a saved copy. If it is false, no pod regains its
// address on another interface.
func (t *OwnerTracker) Update(pods []Pod, network NodeNetwork, podsAreCurrent bool, now time.Time) OwnerUpdate {
	// First take in the addresses that the CNI plugin has reported.
	t.applyAssignments(pods, now)
	var out OwnerUpdate
	links, gone := make(map[PodIP]PodLink, len(t.links)), map[PodIP]*lostAddr{}
	addrs := make(map[netip.Addr]bool, len(t.addrs))
	out.Pods = pods
	for n := range pods {
		p := &pods[n]
		if p.HostNetwork || p.Ended {
			continue
		}
		isThePod := func(b Arrival) bool { return b.UID == p.UID }
		fromBeforeBoot := network.NoPodSinceBoot && !slices.ContainsFunc(network.Bystanders, isThePod)
		// kept collects the addresses that the pod still owns. It stays p.Addrs, without a copy, until the first one is lost.
		kept, lostAny := p.Addrs, false
		keep := func(addr netip.Addr) {
			if lostAny {
				kept = append(kept, addr)
			}
		}
		for i, addr := range p.Addrs {
			currentLink, seen := network.LinkOf[addr]
			if !seen && !t.addrs[addr] && !fromBeforeBoot { // the network has never shown the address
				keep(addr)
				continue
			}
			addrs[addr] = true
			podIP := podIPOf(p, addr)
			loss, wasLost := t.gone[podIP], t.gone[podIP] != nil
			link, hasLink := t.links[podIP]
			// After this switch, loss is nil if the pod owns the address.
			switch {
			case wasLost && loss.replaced: // another pod has the address, so the loss is final
			case p.isHandWritten():
				// A hand-written Pod object stands for any container with the address, so it never loses the address. Only
				// its link changes, to the interface of the current container.
				if seen {
					link = currentLink
				}
				hasLink = seen || (hasLink && network.mayStillUse(addr, link))
				loss = nil
			case wasLost && currentLink == loss.link && seen:
				// The address is back behind the same interface, so it is the same sandbox.
				link, hasLink, loss = currentLink, true, nil
			case wasLost:
				// The pod regains a lost address once that has stayed on one interface, or on none, for long enough.
				if currentLink != loss.other {
					loss.other, loss.since = currentLink, now
				}
				after := RegainAfter
				if !seen {
					after = RegainUnseenAfter
				}
				// To regain the address, the pod must come from the API server and must not be terminating. NodeNetwork must
				// also show the address (seen), except where it may never do so: after a boot (loss.link is zero), or for a
				// Learned link.
				isShownIfPossible := seen || loss.link == PodLink{} || loss.link.Learned
				if isShownIfPossible && podsAreCurrent && !p.Terminating {
					left := after - now.Sub(loss.since)
					if left <= 0 {
						link, hasLink, loss = currentLink, seen, nil
					} else if out.RecheckIn == 0 || left < out.RecheckIn {
						out.RecheckIn = left
					}
				}
			case hasLink && !network.mayStillUse(addr, link): // the pod's interface or route has just disappeared
				loss = &lostAddr{link: link, other: currentLink, since: now}
				out.Lost = append(out.Lost, podIP)
				mayRegain := seen && podsAreCurrent && !p.Terminating
				if mayRegain && (out.RecheckIn == 0 || RegainAfter < out.RecheckIn) {
					out.RecheckIn = RegainAfter
				}
			case !hasLink && fromBeforeBoot:
				loss = &lostAddr{other: currentLink, since: now}
				out.RecheckIn = cmp.Or(out.RecheckIn, RegainAfter)
			case !hasLink && seen: // the network shows the address for the first time
				link, hasLink = currentLink, true
			}
			if loss != nil {
				gone[podIP] = loss
				if !lostAny {
					kept, lostAny = slices.Clone(p.Addrs[:i]), true
				}
				continue
			}
			if wasLost {
				out.Regained = append(out.Regained, podIP)
			}
			if hasLink {
				links[podIP] = link
			}
			keep(addr)
		}
		if lostAny {
			if &out.Pods[0] == &pods[0] { // copy the caller's slice before the first change
				out.Pods = slices.Clone(pods)
			}
			out.Pods[n].Addrs = kept
		}
	}
	t.links, t.gone, t.addrs = links, gone, addrs
	slices.SortFunc(out.Lost, comparePodIPs)
	slices.SortFunc(out.Regained, comparePodIPs)
	return out
}

// PodLinks returns the interface of each address as of the last Update. It is the zero PodLink if pods with the same address have
// different interfaces.
func (t *OwnerTracker) PodLinks() map[netip.Addr]PodLink {
	links := make(map[netip.Addr]PodLink, len(t.links))
	for podIP, link := range t.links {
		if other, is := links[podIP.Addr]; is && other != link {
			link = PodLink{}
		}
		links[podIP.Addr] = link
	}
	return links
}

// mayStillUse reports whether the address may still be reached through the interface.
func (n NodeNetwork) mayStillUse(addr netip.Addr, link PodLink) bool {
	if !n.Interfaces[link.Interface] {
		return false
	}
	return !link.Routed || n.LinkOf[addr] == link
}

func comparePodIPs(a, b PodIP) int {
	return cmp.Or(a.Addr.Compare(b.Addr), cmp.Compare(a.Pod, b.Pod))
}
