package cluster

// StoppingFaults are the faults that always stop all of a VIP's traffic. Under any other fault, some traffic may still flow.
const StoppingFaults = Forwarding | NodeAddress

// Outage records that a route's traffic through some VIPs cannot pass at all. The route then loses the Ready condition in its
// status.
type Outage struct {
	// Harm has the affected VIPs, and this gateway's fault. Without a fault, the cause is elsewhere, and no other holder would
	// help.
	Harm
	Route string // "": every route of those VIPs
	// Cause becomes the message of a condition, so it must have no figure that keeps changing.
	Cause string
	// Lasting means that the outage took seconds to find, so it is reported without a further wait.
	Lasting bool
	// Stale means that the evidence is old. The outage then only explains the same fault of another holder.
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
