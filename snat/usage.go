package snat

import (
	"cmp"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// Pod identifies a pod, which may have an address of each family.
type Pod struct{ Namespace, Name, UID string }

func podOf(p *cluster.PlannedPod) Pod { return Pod{p.Namespace, p.Name, p.UID} }

func (p Pod) compare(q Pod) int {
	return cmp.Or(cmp.Compare(p.Namespace, q.Namespace), cmp.Compare(p.Name, q.Name))
}

// Connection is what Usage needs to know of an outbound conntrack entry.
type Connection struct {
	Pod, VIP netip.Addr
	To       Destination
	Route    uint16 // the EgressRoute's ID
	Closed   bool   // a TCP connection that has ended
	// Connecting is a TCP connection without an answer. The pod may have given up on it.
	Connecting bool
	// Brief is a UDP flow that conntrack does not treat as a stream, such as a DNS lookup. Its entry outlives its socket.
	Brief bool
	// InLower means that the port after SNAT is in Config.LowerRange, the unprivileged ports below the NodePorts. NeedsLower
	// means that the pod's original port is in that range. SNAT then cannot use the range above the NodePorts (see portRanges).
	InLower, NeedsLower bool
}

// Usage counts the conntrack entries of a gateway's outbound connections. The limits, the fair shares of namespaces and the list
// of top users are computed from it. The value is the number of entries that have the same Connection.
type Usage map[Connection]int

// each visits the counts. The pod is zero for an address that no route selects any more.
func (u Usage) each(plan cluster.Plan, visit func(Pod, Connection, int)) {
	for c, n := range u {
		var pod Pod
		byAddr := func(p cluster.PlannedPod, a netip.Addr) int { return p.Addr.Compare(a) }
		if i, selected := slices.BinarySearchFunc(plan.Pods, c.Pod, byAddr); selected {
			pod = podOf(&plan.Pods[i])
		}
		visit(pod, c, n)
	}
}

// User is a namespace or a pod, with its outbound connections through one VIP.
type User struct {
	Namespace string     `json:"namespace"`
	Pod       string     `json:"pod,omitempty"`
	VIP       netip.Addr `json:"vip"`
	// Connections counts conntrack entries. Closed is the part of them whose TCP connection has ended.
	Connections int `json:"connections"`
	Closed      int `json:"closed"`
}

// Compare orders the user with more connections first.
func (u User) Compare(v User) int {
	return cmp.Or(v.Connections-u.Connections, cmp.Compare(u.Namespace, v.Namespace), cmp.Compare(u.Pod, v.Pod), u.VIP.Compare(v.VIP))
}

// TopPods is how many pods Users returns for each VIP.
const TopPods = 10

// Users returns all namespaces that have connections, and for each VIP the pods with the most connections. Both lists are
// sorted.
func (u Usage) Users(plan cluster.Plan) (namespaces, pods []User) {
	index := map[User]int{}
	var all []User
	u.each(plan, func(pod Pod, c Connection, n int) {
		if pod == (Pod{}) {
			return
		}
		for _, name := range []string{"", pod.Name} { // count for the namespace, and for the pod
			user := User{Namespace: pod.Namespace, Pod: name, VIP: c.VIP}
			i, known := index[user]
			if !known {
				i = len(all)
				index[user] = i
				all = append(all, user)
			}
			all[i].Connections += n
			if c.Closed {
				all[i].Closed += n
			}
		}
	})
	slices.SortFunc(all, User.Compare)
	listed := map[netip.Addr]int{}
	for _, user := range all {
		// An egress IP in a VIP's block (a CIDR that moves with the VIP) counts towards that VIP's TopPods.
		switch vip := plan.Blocks.VIP(user.VIP); {
		case user.Pod == "":
			namespaces = append(namespaces, user)
		case listed[vip] < TopPods:
			listed[vip]++
			pods = append(pods, user)
		}
	}
	return namespaces, pods
}
