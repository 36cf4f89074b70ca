package cluster

import (
	"net/netip"
	"slices"
)

// Arrival is a new pod's addresses, as the CNI of its node has assigned them. The kubelet publishes them in the API only
// after the pod's containers have started and their postStart hooks have ended.
type Arrival struct {
	UID   string       `json:"uid"`
	Addrs []netip.Addr `json:"addresses"`
	Node  string       `json:"-"` // the node that reports it, which the receiver finds out by itself
}

// Valid reports whether the arrival names a pod and at most one address of each family.
func (a Arrival) Valid() bool {
	unusable := func(addr netip.Addr) bool { return !addr.IsGlobalUnicast() || addr.Is4In6() || addr.Zone() != "" }
	hasUID := a.UID != "" && len(a.UID) <= 64
	oneOfEach := len(a.Addrs) == 2 && a.Addrs[0].Is4() != a.Addrs[1].Is4()
	hasOneOrBoth := len(a.Addrs) == 1 || oneOfEach
	return hasUID && !slices.ContainsFunc(a.Addrs, unusable) && hasOneOrBoth
}

// ArrivalState is the result of checking an Arrival against the pods in the view, which is the cached cluster state.
type ArrivalState int

// The values of ArrivalState.
const (
	// Unconfirmed means that the view has no such pod on the node, or that another pod has one of the addresses.
	Unconfirmed ArrivalState = iota
	// Accepted means that the addresses are accepted for the pod until the API reports some.
	Accepted
	// Obsolete means that the API has reported the pod's addresses or its end.
	Obsolete
)

// WithArrivals returns the pods with the addresses of the accepted arrivals filled in, and the state of each arrival. It does
// not change pods.
//
// A node's report is accepted only for a pod that the API shows on that node without an address, and only for addresses that no
// other pod has. The exception is a terminating pod of the same node, whose address the node may have reused. Of two arrivals
// with one address, the first wins.
func WithArrivals(pods []Pod, arrivals []Arrival) ([]Pod, []ArrivalState) {
	states := make([]ArrivalState, len(arrivals))
	if len(arrivals) == 0 {
		return pods, states
	}
	// Both maps have indexes into pods. byUID has each arrival's pod, or -1. users has the pods that use each arrival's address.
	byUID, users := map[string]int{}, map[netip.Addr][]int{}
	for _, a := range arrivals {
		byUID[a.UID] = -1
		for _, addr := range a.Addrs {
			users[addr] = nil
		}
	}
	for i := range pods {
		if _, wanted := byUID[pods[i].UID]; wanted {
			byUID[pods[i].UID] = i
		}
		for _, addr := range pods[i].Addrs {
			if others, wanted := users[addr]; wanted && !pods[i].Ended {
				users[addr] = append(others, i)
			}
		}
	}
	out := slices.Clone(pods)
	for n, a := range arrivals {
		i := byUID[a.UID]
		inUse := func(addr netip.Addr) bool {
			return slices.ContainsFunc(users[addr], func(other int) bool { return !pods[other].Terminating || pods[other].Node != a.Node })
		}
		switch { // a state that is not set stays Unconfirmed
		case i < 0 || pods[i].Node != a.Node:
		case len(pods[i].Addrs) > 0 || pods[i].Ended || pods[i].HostNetwork:
			states[n] = Obsolete
		case !slices.ContainsFunc(a.Addrs, inUse):
			states[n], out[i].Addrs = Accepted, a.Addrs
			for _, addr := range a.Addrs {
				users[addr] = append(users[addr], i)
			}
		}
	}
	return out, states
}
