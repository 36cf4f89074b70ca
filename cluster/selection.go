package cluster

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/sallyport/sallyport/internal/inet"
)

// selection finds the routes of pods. A pod has a route if two things hold:
//   - The route's namespaceSelector admits the pod's namespace.
//   - The route's podSelector matches, or the annotation sallyport.dev/egress-routes names the route. A pod without that
//     annotation uses its namespace's.
//
// There can be very many pods, so equal pods form a class, which is evaluated once. Pods are equal if they have the same
// namespace, the same annotation, and match the same podSelectors.
//
// There can be many routes too, so each is indexed by the first label that its selector requires. A route for app=shop,tier=web
// is tested only against pods that have app=shop. A route is identified by its index in routes.
type selection struct {
	routes []*Route
	byName map[string]int
	found  *problems // collects the problems

	families               []families       // of each route
	admits                 []matcher        // namespaceSelector of each route
	routesByNamespaceLabel map[label][]int  // routes by the first of their namespaceSelector's labels
	initialVerdicts        []verdict        // by route: notAdmitted if it requires a namespace label, else unevaluated
	podSelectors           []matcher        // podSelector of each route that has one
	routesByPodLabel       map[label][]int  // routes by the first of their podSelector's labels
	routesWithoutPodLabel  []int            // routes whose podSelector requires no label's value
	podLabelKeys           []string         // every label key that a podSelector looks at
	podMatches             map[string]int32 // values of those keys → index into matchedRoutes
	matchedRoutes          [][]int          // routes whose podSelector matches, ascending

	namespaces      map[string]*namespace
	annotations     map[string]int32 // value of sallyport.dev/egress-routes → index into annotationNames
	annotationNames [][]string       // the route names in each value
	classes         map[classKey]*class
	routeSets       map[string]*routeSet // by the list of routes, as text

	missingRouteMentions map[string][]mention // the annotations that name a missing route, by that name

	keyBuffer []byte // scratch buffer of podMatchIndex
}

// families says to which address families a route applies.
type families struct{ v4, v6 bool }

func familiesOf(r *Route) families {
	hasHost := len(r.hosts) > 0 // a hostname may resolve to addresses of either family
	return families{
		v4: hasHost || usesFamily(inet.IPv4, r.VIPs, r.Destinations),
		v6: hasHost || usesFamily(inet.IPv6, r.VIPs, r.Destinations),
	}
}

type namespace struct {
	Namespace
	index  int32
	known  bool      // the cluster state has the Namespace object, and so its labels
	admits []verdict // by route: whether it admits this namespace; filled in on demand
}

// verdict says whether a route admits a namespace.
type verdict uint8

const (
	unevaluated verdict = iota
	admitted
	notAdmitted
)

// classKey identifies a class by three indexes: namespace.index, one into annotationNames, and one into matchedRoutes.
type classKey struct{ namespace, annotationIndex, podMatchIndex int32 }

// noAnnotation is the annotationIndex of a pod that has no annotation, so that its namespace's applies.
const noAnnotation = -1

// class is the result for one class of pods: their routes, and the names in their annotation that cannot be used.
type class struct {
	*routeSet
	unusable []unusableRoute // only of the pod's own annotation
}

// unusableRoute is a route's name in an annotation that cannot be used, and why.
type unusableRoute struct {
	name   string
	reason Reason
}

// routeSet is a set of routes that some pod has, with the subsets that apply to each address family.
type routeSet struct {
	all    []int
	v4, v6 []int
}

func newSelection(routes []*Route, namespaces []Namespace, found *problems) *selection {
	s := &selection{
		routes: routes, byName: make(map[string]int, len(routes)), found: found,
		admits: make([]matcher, len(routes)), podSelectors: make([]matcher, len(routes)),
		routesByNamespaceLabel: map[label][]int{}, initialVerdicts: make([]verdict, len(routes)),
		routesByPodLabel: map[label][]int{}, podMatches: map[string]int32{},
		namespaces: make(map[string]*namespace, len(namespaces)), annotations: map[string]int32{},
		classes: map[classKey]*class{}, routeSets: map[string]*routeSet{}, missingRouteMentions: map[string][]mention{},
	}
	podLabelKeys := map[string]bool{}
	for i, r := range routes {
		s.byName[r.Name] = i
		s.families = append(s.families, familiesOf(r))
		s.admits[i] = compile(r.NamespaceSelector)
		if required := s.admits[i].labels; len(required) > 0 {
			s.routesByNamespaceLabel[required[0]] = append(s.routesByNamespaceLabel[required[0]], i)
			s.initialVerdicts[i] = notAdmitted
		}
		if r.PodSelector == nil {
			continue
		}
		m := compile(*r.PodSelector)
		s.podSelectors[i] = m
		for _, l := range m.labels {
			podLabelKeys[l.key] = true
		}
		for _, e := range m.expressions {
			podLabelKeys[e.Key] = true
		}
		if len(m.labels) > 0 {
			s.routesByPodLabel[m.labels[0]] = append(s.routesByPodLabel[m.labels[0]], i)
		} else {
			s.routesWithoutPodLabel = append(s.routesWithoutPodLabel, i)
		}
	}
	s.podLabelKeys = slices.Sorted(maps.Keys(podLabelKeys))
	for _, ns := range namespaces {
		s.addNamespace(ns)
	}
	for name, ns := range s.namespaces {
		if ns.MisspeltKey != "" {
			s.reportMisspeltKey(namespaceObject(name), ns.MisspeltKey)
		}
		if !ns.Annotated {
			if ns.Labels[annotation] != "" { // if the user has set a label with the annotation's key
				s.reportLabel(namespaceObject(name))
			}
			continue
		}
		_, unusable := s.resolve(ns, s.annotationIndex(ns.Annotation))
		for _, w := range unusable {
			s.report(namespaceObject(name), name, w)
		}
	}
	return s
}

// RoutesOfPods returns for each of s.Pods its routes, as indexes into the Routes of the Snapshot's Plan. Unlike the Plan, it
// also has the pods without an address.
func (s Snapshot) RoutesOfPods() [][]int {
	var found problems
	sel := newSelection(byPrecedence(s.resolved(), &found), s.Namespaces, &found)
	routes := make([][]int, len(s.Pods))
	for i := range s.Pods {
		routes[i] = sel.class(&s.Pods[i]).all
	}
	return routes
}

func (s *selection) addNamespace(n Namespace) {
	if other := s.namespaces[n.Name]; other != nil {
		s.found.add(namespaceObject(n.Name), "", ObjectDuplicated,
			"there are two Namespaces %s, only one is used: remove one", n.Name)
		if other.sortKey() > n.sortKey() { // so that all hosts choose the same one, in whatever order they read them
			other.Namespace = n
		}
		return
	}
	s.namespaces[n.Name] = &namespace{Namespace: n, index: int32(len(s.namespaces)), known: true}
}

// sortKey returns the namespace as text, to order two namespaces that have the same name.
func (n Namespace) sortKey() string {
	var b strings.Builder
	for _, key := range slices.Sorted(maps.Keys(n.Labels)) {
		b.WriteString(strconv.Quote(key) + strconv.Quote(n.Labels[key]))
	}
	return b.String() + strconv.FormatBool(n.Annotated) + n.Annotation
}

// namespace returns the named namespace. If the cluster state lacks it, its labels are unknown, and only a route with an empty
// namespaceSelector admits it.
func (s *selection) namespace(name string) *namespace {
	ns := s.namespaces[name]
	if ns == nil {
		ns = &namespace{Namespace: Namespace{Name: name}, index: int32(len(s.namespaces))}
		s.namespaces[name] = ns
	}
	return ns
}

// admitted reports whether the route admits the namespace's pods.
func (s *selection) admitted(ns *namespace, route int) bool {
	if ns.admits == nil {
		// On the first use of the namespace, rule out most routes at once. Every route that requires labels starts as
		// notAdmitted. It becomes unevaluated only if the namespace has the route's first label.
		ns.admits = slices.Clone(s.initialVerdicts)
		for key, value := range ns.Labels {
			for _, r := range s.routesByNamespaceLabel[label{key, value}] {
				ns.admits[r] = unevaluated
			}
		}
	}
	if ns.admits[route] == unevaluated {
		ns.admits[route] = notAdmitted
		if m := s.admits[route]; m.empty() || ns.known && m.matches(ns.Labels) {
			ns.admits[route] = admitted
		}
	}
	return ns.admits[route] == admitted
}

// annotationIndex parses a value of the annotation, once, and returns its index into annotationNames.
func (s *selection) annotationIndex(value string) int32 {
	i, ok := s.annotations[value]
	if !ok {
		var names []string
		for name := range strings.SplitSeq(value, ",") {
			if name = strings.TrimSpace(name); name != "" && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
		i = int32(len(s.annotationNames))
		s.annotationNames = append(s.annotationNames, names)
		s.annotations[value] = i
	}
	return i
}

// resolve returns the routes that an annotation names and that admit the namespace, and the names that cannot be used.
func (s *selection) resolve(ns *namespace, annotationIndex int32) (routes []int, unusable []unusableRoute) {
	for _, name := range s.annotationNames[annotationIndex] {
		i, ok := s.byName[name]
		switch {
		case !ok:
			unusable = append(unusable, unusableRoute{name, UnknownRoute})
		case s.admitted(ns, i):
			routes = append(routes, i)
		case !ns.known:
			unusable = append(unusable, unusableRoute{name, UnknownNamespace})
		default:
			unusable = append(unusable, unusableRoute{name, NotAllowed})
		}
	}
	return routes, unusable
}

func (s *selection) report(object Object, namespace string, w unusableRoute) {
	switch w.reason {
	case UnknownRoute:
		s.missingRouteMentions[w.name] = append(s.missingRouteMentions[w.name], mention{len(*s.found), namespace})
		s.found.add(object, annotationField, AnnotationUnknownRoute,
			"there is no EgressRoute %s: create it, or correct the annotation", w.name)
	case UnknownNamespace:
		s.found.add(object, annotationField, NamespaceUnknown,
			"Namespace %s is unknown, so EgressRoute %s cannot allow it: add the Namespace with its labels", namespace, w.name)
	default:
		s.found.add(object, annotationField, NamespaceNotAllowed,
			"EgressRoute %s does not allow namespace %s: remove the route from the annotation, or name one that allows the namespace",
			w.name, namespace)
	}
}

// podMatchIndex finds the routes whose podSelector matches the labels, and returns that list's index in matchedRoutes. The result
// is cached by the values of the labels that any podSelector looks at.
func (s *selection) podMatchIndex(labels map[string]string) int32 {
	// Build the cache key: LENGTH:VALUE for each label key that the pod has, and "-" for each that it lacks.
	s.keyBuffer = s.keyBuffer[:0]
	for _, key := range s.podLabelKeys {
		if value, ok := labels[key]; ok {
			s.keyBuffer = append(strconv.AppendInt(s.keyBuffer, int64(len(value)), 10), ':')
			s.keyBuffer = append(s.keyBuffer, value...)
		} else {
			s.keyBuffer = append(s.keyBuffer, '-')
		}
	}
	i, ok := s.podMatches[string(s.keyBuffer)]
	if !ok {
		var routes []int
		for _, key := range s.podLabelKeys {
			for _, r := range s.routesByPodLabel[label{key, labels[key]}] {
				if s.podSelectors[r].matches(labels) {
					routes = append(routes, r)
				}
			}
		}
		for _, r := range s.routesWithoutPodLabel {
			if s.podSelectors[r].matches(labels) {
				routes = append(routes, r)
			}
		}
		slices.Sort(routes)
		i = int32(len(s.matchedRoutes))
		s.matchedRoutes = append(s.matchedRoutes, routes)
		s.podMatches[string(s.keyBuffer)] = i
	}
	return i
}

// class returns the pod's class, and evaluates it on first use.
func (s *selection) class(p *Pod) *class {
	ns := s.namespace(p.Namespace)
	key := classKey{namespace: ns.index, annotationIndex: noAnnotation, podMatchIndex: s.podMatchIndex(p.Labels)}
	if p.Annotated {
		key.annotationIndex = s.annotationIndex(p.Annotation)
	}
	c := s.classes[key]
	if c == nil {
		c = &class{}
		var routes []int
		switch {
		case p.Annotated:
			routes, c.unusable = s.resolve(ns, key.annotationIndex)
		case ns.Annotated:
			routes, _ = s.resolve(ns, s.annotationIndex(ns.Annotation)) // reported with the namespace
		}
		for _, r := range s.matchedRoutes[key.podMatchIndex] {
			if s.admitted(ns, r) {
				routes = append(routes, r)
			}
		}
		c.routeSet = s.set(routes)
		s.classes[key] = c
	}
	return c
}

// set returns the routeSet of the routes. All classes with the same routes share it.
func (s *selection) set(routes []int) *routeSet {
	slices.Sort(routes)
	routes = slices.Compact(routes)
	var key []byte
	for _, r := range routes {
		key = append(strconv.AppendInt(key, int64(r), 10), ',')
	}
	set := s.routeSets[string(key)]
	if set == nil {
		set = &routeSet{all: routes}
		for _, r := range routes {
			if s.families[r].v4 {
				set.v4 = append(set.v4, r)
			}
			if s.families[r].v6 {
				set.v6 = append(set.v6, r)
			}
		}
		s.routeSets[string(key)] = set
	}
	return set
}
