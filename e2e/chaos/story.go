package chaos

import (
	"fmt"
	"iter"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
)

// Operation is something that an operator does.
type Operation string

// The operations.
const (
	EditPool     Operation = "the pool's VIPs are edited"
	ScaleService Operation = "the Service is scaled"
	MoveVIP      Operation = "a VIP is handed over"
	GoodRollout  Operation = "a rollout"
	BadRollout   Operation = "a rollout with a typo"
	RepairAll    Operation = "all faults end"
)

// turnsPerEpisode is after how many turns all faults end.
const turnsPerEpisode = 6

// Turn is one step of a story. It ends some troubles, and then has either a new trouble or an operation.
type Turn struct {
	Number    int   // from 1
	Repair    []int // the nodes whose troubles end; 0 is the router
	Trouble   *Trouble
	Operation Operation
	Node      int          // that has the trouble, or gets the VIP
	Also      []int        // further nodes that get the trouble
	VIPs      []netip.Addr // the pool's new VIPs; the first one is handed over
}

func (t Turn) String() string {
	var parts []string
	for _, j := range t.Repair {
		parts = append(parts, fmt.Sprintf("the fault of %s ends", placeName(j)))
	}
	switch {
	case t.Trouble != nil:
		parts = append(parts, fmt.Sprintf("%s: %s", placeName(t.Node), t.Trouble.Name))
		for _, j := range t.Also {
			parts = append(parts, "also on "+placeName(j))
		}
	case t.Operation == EditPool:
		parts = append(parts, fmt.Sprintf("%s: %v", t.Operation, t.VIPs))
	case t.Operation == MoveVIP:
		parts = append(parts, fmt.Sprintf("%s: %s to n%d", t.Operation, t.VIPs[0], t.Node))
	default:
		parts = append(parts, string(t.Operation))
	}
	return fmt.Sprintf("turn %d: %s", t.Number, strings.Join(parts, "; "))
}

func placeName(node int) string {
	if node == 0 {
		return "the router"
	}
	return fmt.Sprint("n", node)
}

// troubles has at most one trouble for each node. Node 0 is the router.
type troubles map[int]*Trouble

func (ts troubles) any(is func(*Trouble) bool) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(ts)), is)
}

// spareVotes returns how many more gateways the quorum can lose.
func (ts troubles) spareVotes(s Site) int {
	voters := slices.DeleteFunc(s.gateways(), func(j int) bool { return ts[j] != nil && ts[j].takesVote })
	return len(voters) - len(s.gateways())/2 - 1
}

// mustCarry reports whether a gateway without any fault could carry the VIP's traffic.
func (ts troubles) mustCarry(s Site, vip netip.Addr) bool {
	return ts.spareVotes(s) >= 0 && !ts.any((*Trouble).stopsAll) && slices.ContainsFunc(s.holders(), func(j int) bool {
		return ts[j] == nil && (!s.Groups || slices.Contains(pairNodes, j) == (groupOfVIP(vip, s.EvenPair) == pair))
	})
}

// mustFlow reports whether mustCarry holds for all VIPs.
func (ts troubles) mustFlow(s Site) bool {
	return !slices.ContainsFunc(s.vips(), func(vip netip.Addr) bool { return !ts.mustCarry(s, vip) })
}

// typoStopsAt returns the first gateway of a rollout that a typo in --vip affects.
func (s Site) typoStopsAt() int { return slices.Max(s.holders()) }

// Turns returns the turns of a run with lasting faults.
func (o Options) Turns() iter.Seq[Turn] {
	if o.Outages {
		return slices.Values(outages(SiteOf(o.Seed)))
	}
	return Story(o.Seed, o.Site())
}

const turnsPerOutage = 2

// outages returns each of the site's troubles on so many nodes that no gateway can help, followed by its end.
func outages(site Site) (turns []Turn) {
	for _, trouble := range Troubles {
		if trouble.harmless || (trouble.on != nil && !trouble.on(site)) {
			continue
		}
		nodes := map[place][]int{oneGateway: gatewayNodes, theWorker: {workerNode}, theRouter: {0}}[trouble.place]
		if trouble.takesVote { // one gateway stays, to write the conditions
			nodes = nodes[1:]
		}
		n := len(turns)
		turns = append(turns, Turn{Number: n + 1, Trouble: trouble, Node: nodes[0], Also: nodes[1:]}, Turn{Number: n + 2, Repair: nodes, Operation: RepairAll})
	}
	return turns
}

// Story returns the turns of a seed, without end.
func Story(seed uint64, site Site) iter.Seq[Turn] {
	return func(yield func(Turn) bool) {
		r := rand.New(rand.NewPCG(seed, 3))
		present := troubles{}
		for n := 1; ; n++ {
			t := Turn{Number: n}
			lastOfEpisode := n%turnsPerEpisode == 0
			for _, j := range slices.Sorted(maps.Keys(present)) {
				if lastOfEpisode || present[j].stopsAll() || r.IntN(6) == 0 {
					t.Repair = append(t.Repair, j)
					delete(present, j)
				}
			}
			if lastOfEpisode {
				t.Operation = RepairAll
			}
			for t.Trouble == nil && t.Operation == "" {
				t.draw(r, site, present)
			}
			if !yield(t) {
				return
			}
		}
	}
}

// draw tries one trouble or operation, and leaves the turn without one if it does not fit.
func (t *Turn) draw(r *rand.Rand, site Site, present troubles) {
	gateways, all := site.gateways(), Troubles
	if site.Groups {
		all = slices.Concat(Troubles, groupTroubles, groupTroubles)
	}
	t.Node = gateways[r.IntN(len(gateways))]
	t.VIPs = nil
	for _, i := range r.Perm(len(siteVIPs))[:1+r.IntN(len(siteVIPs))] {
		t.VIPs = append(t.VIPs, siteVIPs[i])
	}
	if r.IntN(3) > 0 {
		trouble := all[r.IntN(len(all))]
		t.Node = map[place]int{oneGateway: t.Node, theWorker: workerNode, theRouter: 0}[trouble.place]
		endsQuorum := trouble.takesVote && present.spareVotes(site) == 0
		if (trouble.on == nil || trouble.on(site)) && present[t.Node] == nil && !endsQuorum {
			t.Trouble = trouble
			present[t.Node] = trouble
			for _, j := range pairNodes { // half of the pair's troubles strike both nodes
				if slices.Contains(pairNodes, t.Node) && present[j] == nil && (!trouble.takesVote || present.spareVotes(site) > 0) && r.IntN(2) == 0 {
					t.Also = []int{j}
					present[j] = trouble
				}
			}
		}
		return
	}
	fitting := []Operation{EditPool, MoveVIP}
	if site.Callbacks {
		fitting = append(fitting, ScaleService)
	}
	if len(present) == 0 && len(t.Repair) == 0 {
		fitting = append(fitting, GoodRollout)
		if site.usesARP() {
			fitting = append(fitting, BadRollout)
		}
	}
	if t.Operation = fitting[r.IntN(len(fitting))]; t.Operation == BadRollout {
		present[site.typoStopsAt()] = typo
	}
}
