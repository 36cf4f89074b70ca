package conditions

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/cidrs"
	"github.com/sallyport/sallyport/internal/escape"
)

// This file computes the status of an EgressRoute (the conditions Accepted, Programmed, Ready and Dropping), and decides which
// gateway replica writes it.

// NoHolderGrace is how long a VIP must be without a holder before a route's status says so. A failover takes far less. It
// therefore causes one event, for the new holder, and the Programmed condition stays true.
const NoHolderGrace = 5 * time.Second

// Change is a status to be written.
type Change struct {
	Route  Route
	Status Status
	Events []Event // to be recorded after the status is written
	// OnlyPodCount is true when only the number of pods differs, so that the write may be delayed. It is false when a route gets
	// its first pod, because the chart's admission policy protects only routes with pods from deletion.
	OnlyPodCount bool
}

// Changes returns the statuses that this replica has to write, sorted by the route's name. now must be in whole seconds, because
// the API stores times that way.
func Changes(s ReplicaState, routes []Route, now time.Time) []Change {
	if !s.Applied { // this gateway has not tried to apply any rules yet
		return nil
	}
	planned := make(map[string]cluster.PlannedRoute, len(s.Plan.Routes))
	for _, r := range s.Plan.Routes {
		planned[r.Name] = r
	}
	problems := s.routeProblems()
	var changes []Change
	for _, r := range routes {
		plan, ok := planned[r.Name]
		if r.Invalid == "" && (!ok || plan.Generation != r.Generation) {
			continue // the plan was built from another generation of the route
		}
		if !s.IsWriterOf(r, now) {
			continue
		}
		status := s.status(r, plan.Pods, problems[r.Name], now)
		keepSince(&status.Accepted, r.Status.Accepted, now)
		keepSince(&status.Programmed, r.Status.Programmed, now)
		status.Ready = ready(status)
		if status.Dropping.Status != "" {
			keepSince(&status.Dropping, r.Status.Dropping, now)
		}
		if status == r.Status {
			continue
		}
		withNewCount := r.Status
		withNewCount.Pods = status.Pods
		changes = append(changes, Change{
			Route: r, Status: status, Events: transitions(r, status), OnlyPodCount: withNewCount == status && r.Status.Pods > 0,
		})
	}
	slices.SortFunc(changes, func(a, b Change) int { return strings.Compare(a.Route.Name, b.Route.Name) })
	return changes
}

// keepSince sets a condition's lastTransitionTime: now if its status has changed, and otherwise the earlier time.
func keepSince(c *Condition, before Condition, now time.Time) {
	c.Since = now
	if before.Status == c.Status {
		c.Since = before.Since
	}
}

// IsWriterOf reports whether this replica writes the route's status. Only one replica should. The writer is the first of these
// that exists:
//
//   - The holder of the route's first VIP.
//   - The holder of the lowest VIP that has one. Only the VIPs that all gateways are configured with count.
//   - The first of the reachable voters.
//
// In a partition, each side may choose its own writer. hasHolderOutOfSight and saysNoHolder keep those writers from overwriting
// each other's status forever.
func (s ReplicaState) IsWriterOf(r Route, now time.Time) bool {
	vips := s.vipsOf(r)
	// If this gateway has stopped and leaves VIPs without a holder, it writes only the statuses of their routes.
	if len(s.Abandoned) > 0 {
		return slices.ContainsFunc(vips, func(v status.VIP) bool { return slices.Contains(s.Abandoned, v.Addr) })
	}
	if s.hasVIPOnlyOnOthers(r) || mayBeMoving(vips, now) || hasHolderOutOfSight(r, vips) {
		return false
	}
	if len(vips) > 0 && vips[0].Holder != "" {
		return vips[0].Held // this gateway is the holder
	}
	all := slices.SortedFunc(slices.Values(s.VIPs), func(a, b status.VIP) int { return a.Addr.Compare(b.Addr) })
	if i := slices.IndexFunc(all, s.isSharedAndHasHolder); i >= 0 {
		return all[i].Held
	}
	return len(all) > 0 && s.writesAsFirstVoter(all[0], now) && !saysNoHolder(r)
}

// mayBeMoving reports whether one of the VIPs has been without a holder for less than NoHolderGrace.
func mayBeMoving(vips []status.VIP, now time.Time) bool {
	return slices.ContainsFunc(vips, func(v status.VIP) bool { return v.Holder == "" && now.Sub(v.Since) < NoHolderGrace })
}

// hasHolderOutOfSight reports whether another replica sees a holder of the route's first VIP, although this one sees none. That
// is so if Programmed has become true since this replica lost sight of the holder.
func hasHolderOutOfSight(r Route, vips []status.VIP) bool {
	p := r.Status.Programmed
	return len(vips) > 0 && vips[0].Holder == "" && p.Status == True && p.Since.After(vips[0].Since)
}

// isSharedAndHasHolder reports whether all gateways are configured with the VIP, and one of them holds it.
func (s ReplicaState) isSharedAndHasHolder(v status.VIP) bool {
	return v.Holder != "" && !slices.Contains(s.NotOnAllGateways, v.Addr.String())
}

// writesAsFirstVoter reports whether this replica is the first reachable voter of the lowest VIP, and has waited NoHolderGrace
// for a holder.
func (s ReplicaState) writesAsFirstVoter(lowest status.VIP, now time.Time) bool {
	return len(lowest.Voters) > 0 && lowest.Voters[0] == s.Name && now.Sub(lowest.Since) >= NoHolderGrace
}

// saysNoHolder reports whether the status of the route's current generation has the reason NoHolder already. The other side of
// a partition may have written it.
func saysNoHolder(r Route) bool {
	p := r.Status.Programmed
	return p.Reason == NoHolder && p.ObservedGeneration == r.Generation
}

// hasVIPOnlyOnOthers reports whether the route has a VIP that only other gateways know, as during a rollout.
func (s ReplicaState) hasVIPOnlyOnOthers(r Route) bool {
	return slices.ContainsFunc(r.VIPs, func(addr netip.Addr) bool { return cidrs.Contain(s.OnlyOnOthers, addr) })
}

// vipsOf returns those of the route's VIPs that the gateways are configured with, in the route's order. If the route names a
// further egress IP that moves with a VIP, the result has that VIP (see Carries).
func (s ReplicaState) vipsOf(r Route) (vips []status.VIP) {
	for _, addr := range r.VIPs {
		if i := slices.IndexFunc(s.VIPs, func(v status.VIP) bool { return v.Carries(addr) }); i >= 0 {
			vips = append(vips, s.VIPs[i])
		}
	}
	return vips
}

func (s ReplicaState) status(r Route, pods int, problems []cluster.Problem, now time.Time) Status {
	status := Status{Accepted: accepted(r, problems), ObservedGeneration: r.Generation}
	if r.Invalid == "" {
		status.Pods = pods
	}
	vips := s.vipsOf(r)
	if len(vips) > 0 && vips[0].Held {
		status.Holder = s.Node
	}
	status.Programmed = s.programmed(vips, status.Accepted, problems)
	reason, message := s.dropCause(vips, problems)
	dropping := True
	// A VIP may have a holder and rules, and still pass no traffic (an outage). Programmed is then false too. verdict is Unknown
	// just after a failover, while the new holder may not have detected its predecessor's outage yet.
	if cause, verdict := s.outage(r, vips, now); cause != "" && status.Programmed.Status == True {
		reason = TrafficDropped
		message = cause
		dropping = verdict
		status.Programmed = Condition{Status: False, Reason: reason, Message: message}
	}
	status.Accepted.Message, status.Programmed.Message = brief(status.Accepted.Message), brief(status.Programmed.Message)
	status.Accepted.ObservedGeneration, status.Programmed.ObservedGeneration = r.Generation, r.Generation
	if reason != "" {
		status.Dropping = Condition{Status: dropping, Reason: reason, Message: brief(message), ObservedGeneration: r.Generation}
	}
	return status
}

// ready returns the condition Ready. It is Programmed, but with the reason of Accepted if the route is not accepted.
func ready(s Status) Condition {
	c := s.Programmed
	if s.Accepted.Status != True {
		c.Reason = s.Accepted.Reason
		c.Message = s.Accepted.Message
	}
	return c
}

// dropCause returns why a route drops traffic of its pods, or two empty strings if it drops none. The result becomes the
// condition Dropping, from which the agents learn that the gateways drop the route's traffic (see objects.Reported).
func (s ReplicaState) dropCause(vips []status.VIP, problems []cluster.Problem) (reason, message string) {
	if i := slices.IndexFunc(problems, dropsEgress); i >= 0 {
		return string(problems[i].Reason), problems[i].Message
	}
	if i := slices.IndexFunc(vips, func(v status.VIP) bool { return v.Holder == "" }); i >= 0 {
		c := s.vipCondition(vips[i], "the traffic for that VIP is dropped")
		return c.Reason, c.Message
	}
	return "", ""
}

// dropsEgress reports whether a problem drops connections that pods open. Problems of callbacks (inbound connections) do not
// count, because events of their Services report them.
func dropsEgress(p cluster.Problem) bool {
	return p.Effect == cluster.Drop && p.Field != "spec.callbacks"
}

// accepted returns the condition Accepted. It is false for an invalid spec or an unknown VIP, and only mentions other problems.
func accepted(r Route, problems []cluster.Problem) Condition {
	if r.Invalid != "" {
		return Condition{Status: False, Reason: Invalid, Message: r.Invalid}
	}
	c := Condition{
		Status: True, Reason: Accepted,
		Message: fmt.Sprintf("the spec is valid, and gateways are configured to hold %s", addresses(r.VIPs)),
	}
	var messages []string
	for _, p := range problems {
		if p.Reason == cluster.UnknownVIP {
			return Condition{Status: False, Reason: string(p.Reason), Message: p.Field + ": " + p.Message}
		}
		if len(messages) == 0 {
			c.Reason = string(p.Reason)
		}
		message := p.Message
		if p.Field != "" {
			message = p.Field + ": " + message
		}
		messages = append(messages, message)
	}
	if len(messages) > 0 {
		c.Message = "in effect, but " + strings.Join(messages, "; ")
	}
	return c
}

// programmed returns the Programmed condition. It is true if every VIP of the route has a holder with SNAT rules, and
// otherwise says which has not.
func (s ReplicaState) programmed(vips []status.VIP, accepted Condition, problems []cluster.Problem) Condition {
	if accepted.Status != True {
		return Condition{Status: False, Reason: NotAccepted, Message: "the route is not accepted: see the condition Accepted"}
	}
	if len(vips) == 0 {
		return Condition{Status: False, Reason: NoHolder, Message: "no gateway is configured to hold the route's address"}
	}
	if i := slices.IndexFunc(problems, func(p cluster.Problem) bool { return p.Reason == cluster.Outdated }); i >= 0 {
		return Condition{Status: False, Reason: string(cluster.Outdated), Message: problems[i].Message}
	}
	consequence := "this route's traffic is dropped"
	if len(vips) > 1 {
		consequence = "the traffic for that VIP is dropped"
	}
	all := Condition{Status: True, Reason: Programmed}
	var messages []string
	faults := 0
	for _, v := range vips {
		c := s.vipCondition(v, consequence)
		if c.Status != True && all.Status == True {
			all.Status, all.Reason = c.Status, c.Reason
		}
		// One or two VIPs keep the route's order. With more, the faults come first, because brief cuts a long message short.
		if c.Status != True && len(vips) > 2 {
			messages = slices.Insert(messages, faults, c.Message)
			faults++
			continue
		}
		messages = append(messages, c.Message)
	}
	all.Message = strings.Join(messages, "; ")
	return all
}

// vipCondition returns the Programmed condition for one VIP. consequence says what happens to the traffic if it has no holder.
// v.Held means that this gateway is the holder.
func (s ReplicaState) vipCondition(v status.VIP, consequence string) Condition {
	notProgrammed := func(reason, format string, args ...any) Condition {
		return Condition{Status: False, Reason: reason, Message: fmt.Sprintf(format, args...)}
	}
	switch {
	case slices.Contains(s.Abandoned, v.Addr):
		return notProgrammed(NoHolder, "no gateway holds %s, so %s: gateway %s has stopped without a successor",
			v.Addr, consequence, s.Name)
	case !v.Held && v.Holder != "": // another gateway holds it, and only that one knows more
		return Condition{Status: True, Reason: Programmed, Message: fmt.Sprintf("gateway %s holds %s", v.Holder, v.Addr)}
	case v.ExcludedByNode && len(v.Voters) >= v.Quorum(): // the VIP is limited to other nodes, which v.Nodes names
		return notProgrammed(NoHolder, "no gateway holds %s, so %s; it may be held %s: check the gateways on those nodes",
			v.Addr, consequence, v.Nodes)
	case !v.Held && v.WhyIneligible != "" && !v.ExcludedByNode:
		return notProgrammed(NoHolder, "no gateway holds %s, so %s; gateway %s reports: %s",
			v.Addr, consequence, s.Name, v.WhyIneligible)
	case !v.Held && len(v.Voters) < v.Quorum():
		return notProgrammed(NoHolder, "no gateway holds %s, so %s: gateway %s reaches %d of the %d gateways needed for a quorum; check the other gateways and the network between them",
			v.Addr, consequence, s.Name, len(v.Voters), v.Quorum())
	case !v.Held:
		return notProgrammed(NoHolder, "no gateway holds %s, so %s: check the gateways' interfaces and logs, or run kubectl sallyport status", v.Addr, consequence)
	case s.ApplyError != "" && !slices.Contains(s.Unharmed, v.Addr): // Unharmed are the VIPs that the error does not affect
		return notProgrammed(ApplyFailed, "node %s: %s; will retry", s.Node, s.ApplyError)
	case v.WhyNotAssigned != "":
		return notProgrammed(ClaimFailed, "node %s: %s", s.Node, v.WhyNotAssigned)
	case v.Conflict != "":
		return notProgrammed(VIPConflict, "%s: %s", v.Addr, v.Conflict)
	case v.Cloud != nil && len(v.Cloud.Problems) > 0:
		return cloudCondition(v)
	}
	return Condition{
		Status: True, Reason: Programmed,
		Message: fmt.Sprintf("node %s holds %s and has applied the SNAT rules", s.Node, v.Addr),
	}
}

// cloudCondition reports the first problem of a VIP's mover, the command that calls the cloud's API. A mover that fails does no
// harm while the cloud delivers the VIP here. So the condition stays true if that is the only problem.
func cloudCondition(v status.VIP) Condition {
	p := v.Cloud.Problems[0]
	c := Condition{Status: False, Reason: string(p.Reason), Message: fmt.Sprintf("%s: %s", v.Addr, p.Message)}
	if p.Reason == cluster.MoverFails && len(v.Cloud.Problems) == 1 {
		c.Status, c.Reason = True, Programmed
	}
	return c
}

// addresses formats a route's VIPs for display.
func addresses(vips []netip.Addr) string {
	texts := make([]string, 0, len(vips))
	for _, v := range vips {
		texts = append(texts, v.String())
	}
	if last := len(texts) - 1; last > 1 {
		return strings.Join(texts[:last], ", ") + " and " + texts[last]
	}
	return strings.Join(texts, " and ")
}

// longestMessage is in bytes. The API allows 32768 for a condition's message, and 1024 for an event's note.
const longestMessage = 900

// brief prepares a message for the API. It replaces flags by the Helm values that set them, and shortens the result.
func brief(s string) string { return escape.Brief(status.ForHelm(s), longestMessage) }
