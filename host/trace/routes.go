package trace

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
)

// Routes reports which routes select a pod, and why the others do not. It needs no agent or gateway, and view needs to contain
// only the routes, the pod and its namespace. No packet is traced, so the report has no Destination.
func Routes(q Question, view cluster.Snapshot) Report {
	// A walk collects the report. beginStep takes a step's name and the place where it is checked. add takes a verdict, what
	// was found, what was expected, and the fix.
	w := &walk{Facts: Facts{Question: q}}
	w.beginStep("pod", "API")
	switch pod, _ := view.FindPod(q.Namespace, q.Pod); {
	case pod == nil:
		w.add(Wrong, "there is no Pod "+q.name(), "a running pod", "correct the name or the namespace")
	case pod.HostNetwork:
		w.add(Wrong, "the pod uses hostNetwork", "an address of its own", "remove hostNetwork from the pod, or use the proxy")
	default:
		w.beginStep("selection", "API").routes(view, pod)
	}
	r := reportOf(q, w.steps)
	r.Destination = ""
	return r
}

// routes adds a step for each route that selects the pod, that its annotation lists, or that allows its namespace.
func (w *walk) routes(view cluster.Snapshot, pod *cluster.Pod) {
	if pod.MisspeltKey != "" {
		w.add(Wrong, "the pod has the key "+pod.MisspeltKey, "", "make it the annotation sallyport.dev/egress-routes")
	}
	routes := map[string]cluster.Route{}
	for _, r := range view.Routes {
		routes[r.Name] = r
	}
	var notAllowing []string
	selected := false
	fix := "ask the platform team for a route that allows namespace " + pod.Namespace
	// The empty Packet does not matter, because only the selection is read.
	for _, verdict := range cluster.Verdicts(view, pod, cluster.Packet{}) {
		switch {
		case !verdict.Exists:
			missing := fmt.Sprintf("%s lists EgressRoute %s, which does not exist or is invalid", verdict.SelectedBy, verdict.Route)
			w.add(Wrong, missing, "", "correct the annotation sallyport.dev/egress-routes")
		case !verdict.AdmitsNamespace && verdict.SelectedBy != "":
			notAllowed := fmt.Sprintf("%s lists EgressRoute %s, which does not allow namespace %s",
				verdict.SelectedBy, verdict.Route, pod.Namespace)
			w.add(Wrong, notAllowed, "", "remove the route from the annotation")
		case !verdict.AdmitsNamespace:
			notAllowing = append(notAllowing, verdict.Route)
		case verdict.SelectedBy == "":
			w.missedBy(routes[verdict.Route], pod)
			fix = "if a route that allows the namespace is meant for the pod, list it in the pod's annotation sallyport.dev/egress-routes"
		default:
			w.selectedBy(routes[verdict.Route], verdict.SelectedBy)
			selected = true
		}
	}
	if len(notAllowing) > 0 {
		found := fmt.Sprintf("these EgressRoutes do not allow namespace %s: %s", pod.Namespace, strings.Join(notAllowing, ", "))
		w.add(Note, found, "", "")
	}
	if !selected {
		w.add(Wrong, "no route selects the pod", "", fix)
	}
}

// selectedBy describes a route that selects the pod. by says how: by an annotation, or by its podSelector.
func (w *walk) selectedBy(r cluster.Route, by string) {
	var destinations []string
	for _, d := range r.Destinations {
		text := cmp.Or(d.Host, d.CIDR.String())
		if len(d.Ports) > 0 {
			text += " (" + commaList(d.Ports) + ")"
		}
		if len(d.Except) > 0 {
			text += " except " + commaList(d.Except)
		}
		destinations = append(destinations, text)
	}
	w.ok("EgressRoute %s selects the pod by %s, with VIP %s, for %s",
		r.Name, by, commaList(r.VIPs), cmp.Or(strings.Join(destinations, "; "), "no destination"))
	if r.Reported.Pending { // Reported is the route's status, as the gateways wrote it
		w.add(Note, "no gateway has reported on the current spec of EgressRoute "+r.Name, "", "if this lasts, tell the platform team")
	}
	for _, p := range r.Reported.Problems {
		w.add(Wrong, p.String(), "", "tell the platform team")
	}
}

// missedBy says why a route that allows the pod's namespace does not select the pod.
func (w *walk) missedBy(r cluster.Route, pod *cluster.Pod) {
	selector := "it has no podSelector"
	if r.PodSelector != nil {
		selector = "its podSelector (" + selectorText(*r.PodSelector) + ") does not match the pod's labels"
	}
	annotation := "no annotation lists it"
	if pod.Annotated {
		annotation = "the pod's annotation, which replaces its namespace's, does not list it"
	}
	w.add(Note, fmt.Sprintf("EgressRoute %s allows the namespace, but %s, and %s", r.Name, selector, annotation), "", "")
}

func selectorText(s cluster.Selector) string {
	var terms []string
	for key, value := range s.MatchLabels {
		terms = append(terms, key+"="+value)
	}
	for _, e := range s.Expressions {
		terms = append(terms, strings.TrimSuffix(fmt.Sprintf("%s %s %v", e.Key, e.Operator, e.Values), " []"))
	}
	slices.Sort(terms)
	return strings.Join(terms, ", ")
}
