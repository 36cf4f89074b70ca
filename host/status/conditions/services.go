package conditions

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

// A LoadBalancer Service of Sallyport's class answers inbound connections to a VIP (callbacks). This file computes the status and
// the events of such Services. Every gateway (replica) runs this code, and writesFor chooses the one that writes to the API.

// Service is a Service of our load balancer class, as it is in the API.
type Service struct {
	Namespace, Name, UID string
	VIPs                 []netip.Addr // those in its status, in that order
}

// ServiceChange is a pending update of a Service's status: the VIPs to list in it.
type ServiceChange struct {
	Service Service
	VIPs    []netip.Addr
}

// Services returns the Service statuses that this replica has to write, and the current warning events of the Services that
// it is the writer for. Each event is to be recorded once; see AddedEvents.
func Services(s ReplicaState, services []Service) (changes []ServiceChange, events []Event) {
	// s.Plan is empty until this replica has first tried to apply the cluster state.
	if !s.Applied {
		return nil, nil
	}
	servedAt := map[string][]netip.Addr{}
	for _, c := range s.Plan.Callbacks {
		servedAt[c.Service] = append(servedAt[c.Service], c.VIP)
	}
	problems := map[cluster.Object][]cluster.Problem{}
	for _, p := range s.Problems {
		if p.Object.Kind == cluster.KindService {
			problems[p.Object] = append(problems[p.Object], p)
		}
	}
	for _, service := range services {
		name := service.Namespace + "/" + service.Name
		vips := cluster.SortedAddrs(servedAt[name])
		if !s.writesFor(slices.Concat(vips, service.VIPs)) {
			continue
		}
		if !slices.Equal(vips, service.VIPs) {
			changes = append(changes, ServiceChange{Service: service, VIPs: vips})
		}
		for _, p := range problems[cluster.KindService.Named(name)] {
			events = append(events, Event{
				Object:  Object{Kind: "Service", Namespace: service.Namespace, Name: service.Name, UID: service.UID},
				Warning: true, Reason: string(p.Reason), Action: "Answer", Note: brief(p.Field + ": " + p.Message),
			})
		}
	}
	slices.SortFunc(events, compareEvents)
	return changes, slices.Compact(events)
}

// writesFor reports whether this replica writes the status of an object with these VIPs. The writer is the holder of the object's
// lowest VIP that has a holder. If none has one, it is the holder of the cluster's lowest held VIP.
func (s ReplicaState) writesFor(vips []netip.Addr) bool {
	for _, addr := range slices.Concat(cluster.SortedAddrs(vips), s.sortedVIPs()) {
		if i := slices.IndexFunc(s.VIPs, func(v status.VIP) bool { return v.Addr == addr && v.Holder != "" }); i >= 0 {
			return s.VIPs[i].Held // by this replica
		}
	}
	return false
}

func (s ReplicaState) sortedVIPs() []netip.Addr {
	addrs := make([]netip.Addr, 0, len(s.VIPs))
	for _, v := range s.VIPs {
		addrs = append(addrs, v.Addr)
	}
	return cluster.SortedAddrs(addrs)
}
