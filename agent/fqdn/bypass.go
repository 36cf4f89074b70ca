package fqdn

import (
	"context"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/agent/ctmark"
	"github.com/sallyport/sallyport/agent/dataplane"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// The pause between two scans of conntrack starts at minScanPause, and doubles up to maxScanPause.
const minScanPause, maxScanPause = 5 * time.Second, time.Minute

// dnsBypass finds out whether the pods' DNS traffic bypasses netfilter, as it does with some CNIs. The agent then cannot inspect
// the responses, and misses the addresses of FQDN destinations.
//
// The sign is that no DNS response has ever reached the agent's NFQUEUE, although a pod with FQDN destinations has opened an
// "unsteered" external connection: one that no route has matched, and that does not go to a gateway.
type dnsBypass struct {
	firstPod reconcile.Signal // receives when the node gets its first pod with FQDN destinations
	markOf   ctmark.Reader    // returns the agent's bits of a ct mark; 0: unsteered

	mu         sync.Mutex
	isInternal func() func(netip.Addr) bool // returns the test for the cluster's own addresses
	pods       []netip.Addr                 // the pods whose DNS responses are inspected, sorted
	suspectPod netip.Addr                   // one of them that has opened an unsteered external connection
	rescanDue  bool                         // observe has seen an unsteered external connection since the last scan
}

// ovsDevices are the devices by which the CNIs that are built on Open vSwitch connect to a node's network stack.
var ovsDevices = [][2]string{{"antrea-gw0", "Antrea"}, {"ovn-k8s-mp0", "OVN-Kubernetes"}, {"ovn0", "Kube-OVN"}}

// knownBypass returns why the node's CNI is known to hide DNS responses from netfilter, with advice on fixing it, or "".
func knownBypass() string {
	for _, ovs := range ovsDevices {
		if dataplane.HasDevice(ovs[0]) {
			return ovs[1] + " delivers DNS responses inside Open vSwitch, where the agent cannot inspect them; use cidr destinations"
		}
	}
	return ""
}

func (b *dnsBypass) setPods(view cluster.Snapshot, pods []netip.Addr) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.pods) == 0 && len(pods) > 0 {
		b.firstPod.Kick()
	}
	b.isInternal = sync.OnceValue(view.IsInternalFunc)
	b.pods = pods
}

// observe requests a scan if the entry is an unsteered external connection of one of b.pods.
func (b *dnsBypass) observe(e *conntrack.Entry) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, inspected := slices.BinarySearchFunc(b.pods, e.Original.Src, netip.Addr.Compare); inspected && !b.rescanDue {
		b.rescanDue = b.isUnsteered(e, b.isInternal())
	}
}

// problems returns a problem if a pod has connected to an external address and no DNS response has been seen. A pod that uses
// literal addresses triggers it too, until its first lookup.
func (b *dnsBypass) problems(node string, responseSeen bool) []cluster.Problem {
	b.mu.Lock()
	defer b.mu.Unlock()
	if responseSeen || len(b.pods) == 0 || !b.suspectPod.IsValid() {
		return nil
	}
	return []cluster.Problem{cluster.DNSNotSeen.On(cluster.KindNode.Named(node),
		"connections to FQDN destinations may use the node's IP: "+
			"pod "+b.suspectPod.String()+" connects to external addresses, "+
			"but no DNS response for a selected pod has passed the node's netfilter; "+
			"set net.bridge.bridge-nf-call-iptables=1 if pods are on a bridge, run Docker containers with --dns, "+
			"and use cidr destinations if the CNI bypasses netfilter or the pods use DNS over HTTPS; "+
			"if the pod only uses literal or cached addresses, one DNS lookup from it ends this problem")}
}

// watch scans conntrack until the first response has been seen, or the context ends. It skips the scans that can find
// nothing new.
func (b *dnsBypass) watch(ctx context.Context, responseSeen func() bool) error {
	var unsteeredBefore map[conntrack.Tuple]bool
	var podsBefore []netip.Addr
	for pause := minScanPause; !responseSeen(); {
		b.mu.Lock()
		isInternal := b.isInternal
		pods := b.pods
		// Scan if the list of pods has changed. Also scan after a new unsteered connection, unless one of the pods is a suspect
		// already.
		needsScan := !slices.Equal(pods, podsBefore) || (b.rescanDue && !slices.Contains(pods, b.suspectPod))
		b.rescanDue = false
		b.mu.Unlock()
		var next <-chan time.Time
		if len(pods) > 0 {
			unsteeredNow := unsteeredBefore
			if needsScan {
				unsteeredNow = b.unsteeredConnections(isInternal(), pods)
			}
			for connection := range unsteeredNow {
				// The pod may have resolved the address before its DNS responses were inspected. So a connection counts only if
				// it has begun since the last round, in which the pod was already inspected.
				if !unsteeredBefore[connection] && slices.Contains(podsBefore, connection.Src) {
					b.mu.Lock()
					b.suspectPod = connection.Src
					b.mu.Unlock()
				}
			}
			unsteeredBefore, next, pause = unsteeredNow, time.After(pause), min(2*pause, maxScanPause)
		}
		podsBefore = pods
		select {
		case <-ctx.Done():
			return nil
		case <-b.firstPod:
		case <-next:
		}
	}
	return nil
}

// unsteeredConnections returns the pods' connections to external addresses that no route has matched. It ignores
// errors, because other checks report an unreadable table.
func (b *dnsBypass) unsteeredConnections(isInternal func(netip.Addr) bool, pods []netip.Addr) map[conntrack.Tuple]bool {
	found := map[conntrack.Tuple]bool{}
	_, _ = conntrack.Filter{Sources: pods}.Dump(func(e *conntrack.Entry) bool {
		if b.isUnsteered(e, isInternal) {
			found[e.Original] = true
		}
		return false
	})
	return found
}

// isUnsteered reports whether the entry is a connection to an external address that no route has matched. It leaves out other
// conntrack zones, such as a gateway's, protocols without ports, DNS itself, and connections to a Service.
func (b *dnsBypass) isUnsteered(e *conntrack.Entry, isInternal func(netip.Addr) bool) bool {
	o := e.Original
	toService := e.Reply.Src != o.Dst
	isUnsteered := b.markOf(e) == 0 && e.Zone == 0
	toPartnersPort := o.DstPort != 0 && o.DstPort != 53 && !toService
	return isUnsteered && toPartnersPort && !isInternal(o.Dst)
}
