package cluster

// StoppingFaults are the faults that always stop all of a VIP's traffic. Under any other fault of a gateway's host, some traffic
// may still flow.
const StoppingFaults = Forwarding | NodeAddress

// Outage records that a route's traffic through some VIPs cannot pass at all. The route then loses the Ready condition in its
// status.
type Outage struct {
	// Harm has the affected VIPs, and this gateway's fault. If Harm.Fault is 0, the cause is not on this gateway, and no other
	// holder would help.
	Harm
	Route string // "": every route of those VIPs
	// Cause becomes the message of a condition, so it must contain no number that keeps changing.
	Cause string
	// Lasting means that detecting the outage has already taken seconds. It then skips the grace period that other outages must
	// last before they are reported.
	Lasting bool
	// Stale means that the evidence is old. The outage is then ignored while this gateway holds the VIP. It counts only if
	// another gateway holds the VIP and reports the same fault.
	Stale bool
}

// OutagesOf returns an Outage for each problem that stops all traffic of its VIPs.
func OutagesOf(problems []Problem) (outages []Outage) {
	for _, p := range problems {
		if p.Harm.Total || p.Harm.Fault&StoppingFaults != 0 {
			outages = append(outages, Outage{Harm: p.Harm, Cause: p.String()})
		}
	}
	return outages
}
