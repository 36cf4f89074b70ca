package conditions

import (
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

// ReplicaState is what one gateway (a replica) knows and does at one moment. The conditions of EgressRoutes are computed from it.
type ReplicaState struct {
	// Nodes is the number of Nodes in the cluster.
	Nodes int

	Name string       // this gateway's name, as in status.VIP.Holder
	Node string       // the Node that it runs on
	VIPs []status.VIP // all that this gateway is configured with
	// OnlyOnOthers are the VIPs that other gateways hold and this one is not configured with, and the CIDRs of further egress
	// IPs that move with those VIPs. NotOnAllGateways are this gateway's VIPs that another gateway is not configured with.
	OnlyOnOthers     []netip.Prefix
	NotOnAllGateways []string
	// Abandoned are the VIPs that this gateway leaves without a holder, because it has stopped.
	Abandoned []netip.Addr
	// Applied is false until the first attempt to write the rules for the cluster state to the kernel has finished,
	// successfully or not.
	Applied bool
	// Plan and Problems come from the cluster state of the last attempt. ApplyError is set if that attempt failed.
	Plan       cluster.Plan
	Problems   []cluster.Problem
	ApplyError string
	Unharmed   []netip.Addr // the VIPs whose traffic ApplyError does not affect
	// Outages has, by VIP, the faults that stop traffic at its present holder. Outages.Observe computes it.
	Outages map[netip.Addr][]cluster.Outage
}

// Route is an EgressRoute as it is in the API.
type Route struct {
	Name       string
	UID        string
	Generation int64
	VIPs       []netip.Addr // sorted; none when the spec has no address
	Invalid    string       // why validation refuses it, "" when it is valid
	Status     Status
}

// Status is the status of an EgressRoute. Accepted says that the spec is valid, and that gateways are configured with its VIPs.
// Programmed says that each of those VIPs has a holder with SNAT rules, and no outage. Ready is Programmed, but with the reason of
// Accepted if the route is not accepted.
type Status struct {
	Accepted, Programmed Condition
	Ready                Condition
	Dropping             Condition // zero unless traffic is dropped
	Holder               string    // node that holds the first VIP
	Pods                 int
	ObservedGeneration   int64
}

// Condition of a route; the zero value is one that was never written.
type Condition struct {
	Status             Verdict
	Reason             string
	Message            string
	Since              time.Time // when Status last changed
	ObservedGeneration int64
}

// Verdict is a condition's status as the API spells it.
type Verdict string

// Verdicts.
const (
	True    Verdict = "True"
	False   Verdict = "False"
	Unknown Verdict = "Unknown"
)

// Reasons of conditions and events. A condition that reports problems takes the first problem's reason instead.
const (
	Accepted    = "Accepted"
	Invalid     = "Invalid"
	NotAccepted = "NotAccepted" // the condition Programmed is False because the condition Accepted is False
	Programmed  = "Programmed"
	NoHolder    = "NoHolder"    // no gateway holds the VIP
	ApplyFailed = "ApplyFailed" // the holder's kernel refuses the rules
	ClaimFailed = "ClaimFailed" // the holder's interface does not get the VIP
	VIPConflict = "VIPConflict" // another host claims the VIP as well
	HolderMoved = "HolderMoved"
	Steered     = "Steered"    // an event: routes now select the pod
	NotSteered  = "NotSteered" // an event: no route selects the pod any more

	TrafficDropped = "TrafficDropped" // the VIP has a holder, but there is a cluster.Outage
)
