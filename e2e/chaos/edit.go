package chaos

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// This file draws the edits of a run, and says which route each connection must have. It shares no code with the
// product's plan.

// The partner's addresses, besides lab.PartnerAddr and lab.PublicAddr, and their names.
var (
	bankAddr, payAddr = netip.MustParseAddr("203.0.113.21"), netip.MustParseAddr("203.0.113.22")
	partnerNames      = map[string]netip.Addr{"api.bank.example": bankAddr, "eu.pay.example": payAddr}
)

// target is what a destination can name. A host has the CIDR of its address.
type target struct {
	host string
	cidr netip.Prefix
}

var targets = []target{
	{"", netip.MustParsePrefix("203.0.113.0/24")},
	{"", netip.PrefixFrom(lab.PartnerAddr, 32)},
	{"", netip.MustParsePrefix("203.0.113.8/29")},
	{"api.bank.example", netip.PrefixFrom(bankAddr, 32)},
	{"*.pay.example", netip.PrefixFrom(payAddr, 32)},
	{"*.bank.example", netip.PrefixFrom(bankAddr, 32)},
	{"eu.pay.example", netip.PrefixFrom(payAddr, 32)},
}

// editedPods are the clients, with their nodes: a worker, and a node with a gateway.
var editedPods = [...]lab.PodSpec{{Name: "client-0", Node: workerNode}, {Name: "client-1", Node: 1}}

const editedRoutes = 3

// Setup is the state of the objects that a run edits.
type Setup struct {
	routes [editedRoutes]editedRoute
	pods   [len(editedPods)]editedPod
}

type editedRoute struct {
	renamed, deleted bool
	doubled          bool   // it exists under both names, each in one of its two files
	file             int    // 0 or 1
	barred           bool   // its namespaceSelector matches nothing
	team             string // that its podSelector also matches, if any
	vips             []netip.Addr
	destinations     []destination
}

type destination struct {
	target
	only string // "TCP" or "UDP" for the clients' port; "": all traffic
}

type editedPod struct {
	team   string
	routes [editedRoutes]bool // that select it whatever its team
}

func routeName(i int, renamed bool) string {
	if renamed {
		return fmt.Sprint("renamed-", i)
	}
	return fmt.Sprint("edited-", i)
}

// firstSetup gives both pods the wildcard, so that their first DNS queries are the only ones that a run needs.
func firstSetup() Setup {
	return Setup{
		routes: [...]editedRoute{
			{vips: siteVIPs[:1], destinations: []destination{{target: targets[1]}, {target: targets[4]}}},
			{vips: siteVIPs[:1], destinations: []destination{{target: targets[3]}}, team: "a"},
			{vips: siteVIPs[1:], destinations: []destination{{target: targets[2]}}},
		},
		pods: [...]editedPod{{"a", [...]bool{true, false, true}}, {"b", [...]bool{true, true, true}}},
	}
}

func (s Setup) selects(route, pod int) bool {
	r := s.routes[route]
	return !r.deleted && !r.barred && (s.pods[pod].routes[route] || r.team == s.pods[pod].team)
}

// vipsOf returns the IPv4 VIPs of the route that has a pod's new connections, if any.
func (s Setup) vipsOf(pod int, to netip.Addr, protocol string) (vips []netip.Addr) {
	var best destination
	var bestName string
	for i, r := range s.routes {
		if !s.selects(i, pod) {
			continue
		}
		name := routeName(i, r.renamed && !r.doubled) // the earlier name wins
		for _, d := range r.destinations {
			wins := cmp.Or(d.cidr.Bits()-best.cidr.Bits(), len(d.only)-len(best.only), cmp.Compare(bestName, name)) > 0
			if wins && d.cidr.Contains(to) && (d.only == "" || d.only == protocol) {
				vips = r.vips
				best = d
				bestName = name
			}
		}
	}
	return vips
}

// An Edit is one write of one object.
type Edit struct {
	What  string
	After Setup
	// Pause comes before the write. Delays say when each gateway, and then each agent, gets it.
	Pause  time.Duration
	Delays []time.Duration
	// Lingers means that a hostname replaces a destination, which then stays in effect for lingersFor.
	Lingers bool
}

// A Chapter has the edits that follow each other before the traffic is judged.
type Chapter struct {
	Number int
	Edits  []Edit
}

func (c Chapter) String() string {
	var all []string
	for _, e := range c.Edits {
		all = append(all, fmt.Sprintf("%s (after %v, delays %v)", e.What, e.Pause, e.Delays))
	}
	return fmt.Sprintf("chapter %d: %s", c.Number, strings.Join(all, ", then "))
}

// lingersFor is the 30 seconds that the manual states, and time to resolve the hostname.
const lingersFor = 33 * time.Second

// mostDelay is how far apart two programs may get an edit.
const mostDelay = 2 * time.Second

// Chapters draws the edits of a seed.
func Chapters(seed uint64, count int) (all []Chapter) {
	d := &editDraw{Rand: rand.New(rand.NewPCG(seed, 7)), setup: firstSetup()}
	for len(all) < count {
		d.chapter = Chapter{Number: len(all) + 1}
		if d.draw(); len(d.chapter.Edits) > 0 {
			all = append(all, d.chapter)
		}
	}
	return all
}

type editDraw struct {
	*rand.Rand
	setup   Setup
	chapter Chapter
}

// write adds an edit with the current setup.
func (d *editDraw) write(format string, args ...any) {
	const step = mostDelay / 4
	e := Edit{What: fmt.Sprintf(format, args...), After: d.setup}
	if len(d.chapter.Edits) > 0 {
		e.Pause = time.Duration(1+d.IntN(8)) * step
	}
	for range len(gatewayNodes) + workerNode {
		e.Delays = append(e.Delays, time.Duration(d.IntN(5))*step)
	}
	d.chapter.Edits = append(d.chapter.Edits, e)
}

// draw adds no edit if the one that it has drawn does not fit the setup.
func (d *editDraw) draw() {
	i, p := d.IntN(editedRoutes), d.IntN(len(editedPods))
	r, pod := &d.setup.routes[i], &d.setup.pods[p]
	r.destinations = slices.Clone(r.destinations) // earlier edits share them
	k := d.IntN(len(r.destinations))
	chosen := r.destinations[k]
	switch d.IntN(14) {
	case 0, 1:
		d.drawVIPs(r)
		d.write("route %d gets the VIPs %v", i, r.vips)
	case 2:
		d.add(i, destination{target: targets[d.IntN(len(targets))]})
	case 3:
		d.remove(i, k)
	case 4:
		r.destinations[k].only = []string{"", "TCP", "UDP"}[d.IntN(3)]
		d.write("route %d has %v", i, r.destinations[k])
	case 5:
		other := (i + 1 + d.IntN(editedRoutes-1)) % editedRoutes
		if d.IntN(3) == 0 {
			d.remove(i, k)
			d.add(other, chosen)
		} else {
			d.add(other, chosen)
			d.remove(i, k)
		}
	case 6:
		r.team = []string{"", "a", "b"}[d.IntN(3)]
		r.barred = d.IntN(4) == 0
		d.write("route %d selects the team %q, and bars the namespace: %t", i, r.team, r.barred)
	case 7:
		pod.team = []string{"a", "b"}[d.IntN(2)]
		for n := range pod.routes {
			pod.routes[n] = d.IntN(3) > 0
		}
		d.write("pod %d gets the team %q and the routes %v", p, pod.team, pod.routes)
	case 8: // a program that lags gets both writes of the next case like this
		r.renamed = !r.renamed
		d.write("route %d is renamed in one write", i)
	case 9:
		r.doubled = true
		d.write("route %d is copied to its other name", i)
		r.doubled = false
		r.renamed = !r.renamed
		r.file = 1 - r.file
		d.write("its old name is deleted")
	case 10:
		if next := targets[d.IntN(len(targets))]; !r.has(next) {
			r.destinations[k].target = next
			d.write("route %d has %v in place of %v", i, r.destinations[k], chosen)
			d.chapter.Edits[0].Lingers = next.host != ""
		}
	default:
		r.deleted = true
		d.write("route %d is deleted", i)
		if d.IntN(4) == 0 {
			d.drawVIPs(r)
		}
		r.deleted = false
		r.renamed = d.IntN(2) == 0
		d.write("it is created as %s with the VIPs %v", routeName(i, r.renamed), r.vips)
	}
}

func (d *editDraw) drawVIPs(r *editedRoute) {
	r.vips = nil
	for _, n := range d.Perm(len(siteVIPs))[:1+d.IntN(3)/2] {
		r.vips = append(r.vips, siteVIPs[n])
	}
}

func (r editedRoute) has(t target) bool {
	return slices.ContainsFunc(r.destinations, func(d destination) bool { return d.target == t })
}

func (d *editDraw) add(i int, added destination) {
	if r := &d.setup.routes[i]; !r.has(added.target) {
		r.destinations = append(slices.Clone(r.destinations), added)
		d.write("route %d gains %v", i, added)
	}
}

func (d *editDraw) remove(i, k int) {
	if r := &d.setup.routes[i]; len(r.destinations) > 1 {
		lost := r.destinations[k]
		r.destinations = slices.Delete(slices.Clone(r.destinations), k, k+1)
		d.write("route %d loses %v", i, lost)
	}
}

func (d destination) String() string {
	return strings.TrimSpace(cmp.Or(d.host, d.cidr.String()) + " " + d.only)
}

// manifest returns the route as an EgressRoute of the site.
func (r editedRoute) manifest(i int, site Site) spec {
	var destinations []spec
	for _, d := range r.destinations {
		written := []spec{{"cidr": d.cidr}}
		if d.host != "" {
			written = []spec{{"host": d.host}}
		} else if site.DualStack {
			written = append(written, spec{"cidr": lab.TwinRange(d.cidr)})
		}
		for _, w := range written {
			if d.only != "" {
				w["ports"] = []spec{{"protocol": d.only, "port": clientsPort}}
			}
		}
		destinations = append(destinations, written...)
	}
	s := spec{"vips": site.inFamilies(r.vips...), "namespaceSelector": spec{}, "destinations": destinations}
	if r.barred {
		s["namespaceSelector"] = spec{"matchLabels": spec{"has": "nobody"}}
	}
	s["podSelector"] = spec{"matchExpressions": []spec{{"key": routeName(i, false), "operator": "In", "values": []string{anyTeam, cmp.Or(r.team, "none")}}}}
	return spec{"apiVersion": "sallyport.dev/v1alpha1", "kind": "EgressRoute", "metadata": spec{"name": routeName(i, r.renamed)}, "spec": s}
}

const anyTeam = "any-team"

// labels has a label for each route. An annotation would block the pod whenever one of its routes has another name.
func (p editedPod) labels() map[string]string {
	labels := map[string]string{}
	for i, has := range p.routes {
		labels[routeName(i, false)] = p.team
		if has {
			labels[routeName(i, false)] = anyTeam
		}
	}
	return labels
}
