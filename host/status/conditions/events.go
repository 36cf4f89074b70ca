package conditions

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/inet"
)

// Event is a Kubernetes event, to be recorded once on an object.
type Event struct {
	Object  Object
	Warning bool
	Reason  string
	Action  string // what was being done, in one word
	Note    string
}

// Object identifies the object that an event is about. It is comparable.
type Object struct {
	Kind, Namespace, Name, UID string
}

// transitions returns the events for a change of status: one for each condition whose status or reason changes, and one
// when the VIP moves between nodes.
func transitions(r Route, to Status) []Event {
	object := Object{Kind: "EgressRoute", Name: r.Name, UID: r.UID}
	var events []Event
	// An event is a warning unless the new reason is healthyReason.
	condition := func(before, now Condition, healthyReason, action string) {
		if before.Status != now.Status || before.Reason != now.Reason {
			events = append(events, Event{
				Object: object, Warning: now.Reason != healthyReason, Reason: now.Reason, Action: action, Note: now.Message,
			})
		}
	}
	condition(r.Status.Accepted, to.Accepted, Accepted, "Validate")
	condition(r.Status.Programmed, to.Programmed, Programmed, "Program")
	if from := r.Status.Holder; from != "" && to.Holder != "" && from != to.Holder {
		events = append(events, Event{
			Object: object, Reason: HolderMoved, Action: "Hold",
			Note: fmt.Sprintf("%s moved from node %s to node %s", r.VIPs[0], from, to.Holder),
		})
	}
	return events
}

// PodEvents returns the Kubernetes events that describe the pods' current state. ChangedEvents picks those to record. A pod gets:
//   - the event Steered, which lists its routes, except those that drop traffic;
//   - a warning for each problem for which one of its routes drops traffic;
//   - a warning for each problem of its own;
//   - a warning for each problem of its namespace's annotation, unless the pod has its own annotation.
func PodEvents(pods []cluster.Pod, plan cluster.Plan, problems []cluster.Problem) []Event {
	// affected maps a pod or a namespace to the pods that its problems concern.
	affected := make(map[cluster.Object][]Object, len(pods))
	for _, p := range pods {
		affected[cluster.KindPod.Named(p.Namespace+"/"+p.Name)] = []Object{podObject(p)}
		if namespace := cluster.KindNamespace.Named(p.Namespace); !p.Annotated && !p.Ended {
			affected[namespace] = append(affected[namespace], podObject(p))
		}
	}
	dropCauses := map[cluster.Object][]cluster.Problem{}
	for _, p := range problems {
		if dropsEgress(p) {
			dropCauses[p.Object] = append(dropCauses[p.Object], p)
		}
	}
	var events []Event
	// A dual-stack pod is in plan.Pods once for each address, so merge its route indexes.
	routes, planned := map[Object][]int{}, map[Object]cluster.PlannedPod{}
	for _, p := range plan.Pods {
		o := plannedObject(p)
		routes[o], planned[o] = append(routes[o], p.Routes...), p
	}
	for o, indexes := range routes {
		slices.Sort(indexes)
		var working []string
		for _, i := range slices.Compact(indexes) {
			r := plan.Routes[i]
			// The pod's egress IPs on this route, for IPv4 and IPv6. A family without a VIP gives the zero Addr.
			vips := []netip.Addr{r.Sources.Of(r.Pool(inet.IPv4).VIPFor(planned[o])), r.Sources.Of(r.Pool(inet.IPv6).VIPFor(planned[o]))}
			vips = slices.DeleteFunc(vips, func(vip netip.Addr) bool { return !vip.IsValid() })
			routeText := fmt.Sprintf("%s (VIP %s)", r.Name, addresses(vips))
			causes := dropCauses[cluster.KindRoute.Named(r.Name)]
			for _, p := range causes {
				events = append(events, warning(o, p, "EgressRoute "+routeText+": "+p.Message))
			}
			if len(causes) == 0 {
				working = append(working, routeText)
			}
		}
		if len(working) > 0 {
			events = append(events, Event{
				Object: o, Reason: Steered, Action: "Steer",
				Note: brief("new connections use the EgressRoutes " + strings.Join(working, ", ")),
			})
		}
	}
	for _, p := range problems {
		if p.Reason == cluster.Duplicate { // its message may reveal a pod of another namespace
			continue
		}
		for _, o := range affected[p.Object] {
			note := strings.TrimPrefix(p.String(), "Pod "+o.Namespace+"/"+o.Name+": ")
			events = append(events, warning(o, p, note))
		}
	}
	slices.SortFunc(events, compareEvents)
	return slices.Compact(events)
}

// PodEventsAfter is like PodEvents, but includes the problems that the gateways have written to the routes' status. before is its
// previous result. A route's status may not describe the current spec yet (Pending). Until it does, the route's pods keep their
// previous events, and gain only warnings.
func PodEventsAfter(before []Event, view cluster.Snapshot, plan cluster.Plan, problems []cluster.Problem) []Event {
	pending := map[string]bool{}
	problems = slices.Clone(problems)
	for _, r := range view.Routes {
		pending[r.Name] = r.Reported.Pending
		problems = append(problems, r.Reported.Problems...)
	}
	awaitsStatus := map[Object]bool{}
	for _, p := range plan.Pods {
		if slices.ContainsFunc(p.Routes, func(i int) bool { return pending[plan.Routes[i].Name] }) {
			awaitsStatus[plannedObject(p)] = true
		}
	}
	isPremature := func(e Event) bool { return awaitsStatus[e.Object] && !e.Warning }
	events := slices.DeleteFunc(PodEvents(view.Pods, plan, problems), isPremature)
	for _, e := range before {
		if awaitsStatus[e.Object] {
			events = append(events, e)
		}
	}
	slices.SortFunc(events, compareEvents)
	return slices.Compact(events)
}

func warning(pod Object, p cluster.Problem, note string) Event {
	return Event{Object: pod, Warning: true, Reason: string(p.Reason), Action: "Steer", Note: brief(note)}
}

func plannedObject(p cluster.PlannedPod) Object {
	return Object{Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID}
}

func podObject(p cluster.Pod) Object {
	return Object{Kind: "Pod", Namespace: p.Namespace, Name: p.Name, UID: p.UID}
}

// ChangedEvents takes two results of PodEvents, and returns the events to record so that each pod's newest events describe its
// current state. A pod whose state has changed gets all of its events again, or NotSteered if it runs and has none left.
func ChangedEvents(pods []cluster.Pod, before, now []Event) []Event {
	was := byObject(before)
	is := byObject(now)
	var events []Event
	for _, p := range pods {
		switch o := podObject(p); {
		case slices.Equal(was[o], is[o]):
		case len(is[o]) > 0:
			events = append(events, is[o]...)
		case len(p.Addrs) > 0 && !p.Ended && !p.Terminating:
			events = append(events, Event{
				Object: o, Reason: NotSteered, Action: "Steer",
				Note: "no EgressRoute selects the pod: new connections do not use a VIP",
			})
		}
	}
	return events
}

func byObject(events []Event) map[Object][]Event {
	of := map[Object][]Event{}
	for _, e := range events {
		of[e.Object] = append(of[e.Object], e)
	}
	return of
}

// AddedEvents returns the events in now that are not in before.
func AddedEvents(before, now []Event) []Event {
	inBefore := make(map[Event]bool, len(before))
	for _, e := range before {
		inBefore[e] = true
	}
	return slices.DeleteFunc(slices.Clone(now), func(e Event) bool { return inBefore[e] })
}

func compareEvents(a, b Event) int {
	for _, c := range [...]int{
		strings.Compare(a.Object.Namespace, b.Object.Namespace), strings.Compare(a.Object.Name, b.Object.Name),
		strings.Compare(a.Object.UID, b.Object.UID), a.severity() - b.severity(), strings.Compare(a.Reason, b.Reason),
	} {
		if c != 0 {
			return c
		}
	}
	return strings.Compare(a.Note, b.Note)
}

func (e Event) severity() int {
	if e.Warning {
		return 1
	}
	return 0
}
