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
	// Lasting is true if the outage is known to have lasted for seconds already, because detecting it takes that long. It is then
	// reported without the usual grace period.
	Lasting bool
	// Stale is true if the evidence is old, such as a firewall that has dropped no packet for 30 s. The fault may have been
	// repaired, so the outage is ignored while this gateway holds the VIP. If another holder reports the same fault, the outage
	// still counts, and shows which routes that fault affects.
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
