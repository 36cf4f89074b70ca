package cluster

import (
	"net/netip"
	"slices"
	"strconv"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// Classifier builds the nftables lookup from a pod's address and a packet's destination to a route. Agents and gateways both
// use it. value returns the number that the lookup yields for a packet that matches the route. Pods with the same routes share
// one list of destinations, called a class.
func Classifier(name string, plan Plan, value func(PlannedRoute) uint32) netfilter.Classifier {
	c, routesOfClass := groupPodsByRoutes(name, plan)
	for _, routes := range routesOfClass {
		c.Classes = append(c.Classes, plainTargets(rankedTargets(plan, routes, value)))
	}
	return c
}

// groupPodsByRoutes assigns each pod a class. It returns a classifier whose field Classes the caller must still fill, and for
// each class the indexes of its routes in plan.Routes.
func groupPodsByRoutes(name string, plan Plan) (c netfilter.Classifier, routesOfClass [][]int) {
	c = netfilter.Classifier{Name: name, Except: plan.Excluded, Sources: make([]netfilter.Source, len(plan.Pods))}
	classOf, classOfSlice := map[string]int{}, map[sliceID]int{}
	for i := range plan.Pods {
		pod := &plan.Pods[i]
		// Many pods share one slice of routes. Look that slice up by its address first, and compare its contents only if it is
		// new.
		id := sliceID{&pod.Routes[0], len(pod.Routes)}
		class, known := classOfSlice[id]
		if !known {
			key := keyOfRoutes(pod.Routes)
			if class, known = classOf[key]; !known {
				class = len(routesOfClass)
				classOf[key], routesOfClass = class, append(routesOfClass, pod.Routes)
			}
			classOfSlice[id] = class
		}
		c.Sources[i] = netfilter.Source{Addr: pod.Addr, Class: class}
	}
	return c, routesOfClass
}

func keyOfRoutes(routes []int) string {
	var key []byte
	for _, r := range routes {
		key = append(strconv.AppendInt(key, int64(r), 10), ',')
	}
	return string(key)
}

// rankedTarget is a destination in the form for nftables (a target), with the index of its route in the plan, and its position
// among that route's destinations.
type rankedTarget struct {
	netfilter.Target
	route, position int
}

func rankedTargets(plan Plan, routes []int, value func(PlannedRoute) uint32) (all []rankedTarget) {
	for _, r := range routes {
		all = slices.Grow(all, len(plan.Routes[r].Destinations))
		for i, t := range Targets(plan.Routes[r].Destinations, value(plan.Routes[r])) {
			all = append(all, rankedTarget{t, r, i})
		}
	}
	return all
}

func plainTargets(ranked []rankedTarget) (targets []netfilter.Target) {
	targets = slices.Grow(targets, len(ranked))
	for _, t := range ranked {
		targets = append(targets, t.Target)
	}
	return targets
}

// sliceID identifies a slice by its memory. Pods that share one slice of routes are classified without comparing its
// elements.
type sliceID struct {
	first *int
	size  int
}

// impliedTier makes a destination that 0.0.0.0/0 or ::/0 implies for the other address family (see implied.go) lose against
// every listed one, whose tier is 0.
const impliedTier = 1

// Targets converts destinations to the form for netfilter.Flatten, each with the value.
func Targets(destinations []Destination, value uint32) []netfilter.Target {
	targets := make([]netfilter.Target, 0, len(destinations))
	for _, d := range destinations {
		t := netfilter.Target{CIDR: d.CIDR, Except: d.Except, Value: value}
		if d.implied {
			t.Tier = impliedTier
		}
		for _, p := range d.Ports {
			t.Ports = append(t.Ports, netfilter.ProtocolPorts{
				Protocol: uint8(p.Protocol), Ports: netfilter.Ports{First: p.First, Last: p.Last},
			})
		}
		targets = append(targets, t)
	}
	return targets
}

// SortedAddrs returns the addresses sorted and without duplicates.
func SortedAddrs(addrs []netip.Addr) []netip.Addr {
	sorted := slices.Clone(addrs)
	if !slices.IsSortedFunc(sorted, netip.Addr.Compare) {
		slices.SortFunc(sorted, netip.Addr.Compare)
	}
	return slices.Compact(sorted)
}
