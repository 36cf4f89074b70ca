package chaos

import (
	"fmt"
	"math/rand/v2"
	"time"
)

// UsualEvents is the length of a run of leaks without Options.Last.
const UsualEvents = 7

// Life is the plan of a run of leaks: a cluster, and what happens to it.
type Life struct {
	// Everything has the base family. Pods may have the other family too, and then perhaps the Nodes and the VIPs.
	Base                          ipVersion
	DualPods, DualNodes, DualVIPs bool
	// Everything gives the routes the destination 0.0.0.0/0 or ::/0, in the base family only.
	Everything bool
	PodCIDRs   bool
	Events     []Event
}

// Happening is the kind of an Event.
type Happening string

// The happenings.
const (
	NodeJoins       Happening = "a node joins"
	NodeReboots     Happening = "a node reboots"
	RouteReplaced   Happening = "a route is replaced"
	WrongAnnotation Happening = "an annotation is wrong"
	AddressReused   Happening = "an address is reused"
	RulesetFlushed  Happening = "the ruleset is flushed"
	HostnameNew     Happening = "a hostname is new"
)

var happenings = []Happening{NodeJoins, NodeReboots, RouteReplaced, WrongAnnotation, AddressReused, RulesetFlushed, HostnameNew}

// Event is one step of a Life.
type Event struct {
	Number int
	What   Happening
	Node   int
	// AgentDown means that the node's agent ends before the event, and starts after it. With Killed it gets SIGKILL.
	AgentDown, Killed bool
	// Variant chooses among the forms of the happening.
	Variant int
	// Lasts is how long something is missing or wrong, and Lag how late the API shows a new pod's address.
	Lasts, Lag time.Duration
}

// LifeOf draws a life. Each UsualEvents events in a row have all happenings, and a shorter life is the start of a longer one.
func LifeOf(seed uint64, events int) Life {
	r := rand.New(rand.NewPCG(seed, 116))
	oneIn := func(n int) bool { return r.IntN(n) == 0 }
	upTo := func(most time.Duration) time.Duration {
		return time.Duration(r.Int64N(int64(most))).Round(10 * time.Millisecond)
	}
	l := Life{Base: 4, DualPods: !oneIn(3), Everything: oneIn(4), PodCIDRs: !oneIn(3)}
	if oneIn(4) {
		l.Base = 6
	}
	l.DualNodes = l.DualPods && !oneIn(3)
	l.DualVIPs = l.DualNodes && !oneIn(3)
	for len(l.Events) < events {
		for _, i := range r.Perm(len(happenings)) {
			e := Event{
				Number: len(l.Events) + 1, What: happenings[i], Node: lifeNodes[r.IntN(len(lifeNodes))], AgentDown: oneIn(2), Killed: oneIn(2),
				Variant: r.IntN(12), Lasts: 500*time.Millisecond + upTo(2*time.Second), Lag: upTo(2 * time.Second),
			}
			switch e.What {
			case NodeJoins:
				e.Node, e.AgentDown = workerNode, false
			case NodeReboots, RulesetFlushed: // nothing can prevent the leak of a flush without an agent
				e.AgentDown = false
			}
			l.Events = append(l.Events, e)
		}
	}
	l.Events = l.Events[:events]
	return l
}

func (l Life) families(dual bool) []ipVersion { return l.Base.andOtherIf(dual) }

func (l Life) String() string {
	return fmt.Sprintf("IP versions of pods %v, Nodes %v, VIPs %v; routes to everything: %t; podCIDRs: %t",
		l.families(l.DualPods), l.families(l.DualNodes), l.families(l.DualVIPs), l.Everything, l.PodCIDRs)
}

func (e Event) String() string {
	text := fmt.Sprintf("event %d: %s (n%d, variant %d, for %v, lag %v)", e.Number, e.What, e.Node, e.Variant, e.Lasts, e.Lag)
	if e.AgentDown {
		text += " while the agent is " + map[bool]string{false: "stopped", true: "killed"}[e.Killed]
	}
	return text
}
