package election

import (
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
)

// gap returns the difference between the most and the fewest of the VIPs that a member holds.
func gap(holders map[string]string, vips, members []string) int {
	held := make([]int, len(members))
	for _, v := range vips {
		held[slices.Index(members, holders[v])]++
	}
	return slices.Max(held) - slices.Min(held)
}

// Each member moves only its own VIPs, in any order.
func TestMovesEndEven(t *testing.T) {
	for seed := range uint64(1000) {
		r := rand.New(rand.NewPCG(seed, 1))
		members := []string{"a", "b", "c", "d", "e"}[:3+2*r.IntN(2)]
		l := Layout{Holders: map[string]string{"unused": "a", "spare": "a"}}
		for i := range 1 + r.IntN(30) {
			if len(l.Pools) == 0 || r.IntN(3) == 0 {
				l.Pools = append(l.Pools, nil)
			}
			last, v := len(l.Pools)-1, strconv.Itoa(i)
			l.Pools[last], l.Holders[v] = append(l.Pools[last], v), members[r.IntN(1+int(seed)%len(members))]
		}
		all := l.used()
		for n := 0; ; n++ {
			var possible []Move
			for _, m := range members {
				if moves := l.Moves(m, members); len(moves) > 0 {
					possible = append(possible, moves[0])
				}
			}
			if len(possible) == 0 {
				break
			}
			if n > 2*len(all) || len(all) == 1 {
				t.Fatalf("seed %d: move %d of %d VIPs: %+v", seed, n+1, len(all), possible)
			}
			move := possible[r.IntN(len(possible))]
			l.Holders[move.VIP] = move.To
		}
		for _, vips := range append(l.Pools, all) {
			if gap(l.Holders, vips, members) > 1 {
				t.Fatalf("seed %d: %v ends uneven: %v", seed, vips, l.Holders)
			}
		}
		if l.Holders["unused"] != "a" || l.Holders["spare"] != "a" {
			t.Fatalf("seed %d: an unused VIP has moved: %v", seed, l.Holders)
		}
	}
}

func TestTheBestSuccessorHasTheFewestOfThePool(t *testing.T) {
	l := Layout{
		Holders: map[string]string{"1": "a", "2": "b", "3": "c", "4": "c", "5": "a", "spare": "a"},
		Pools:   [][]string{{"1", "2"}, {"3"}, {"4"}, {"5"}},
	}
	for vip, want := range map[string]string{"1": "c", "5": "b"} {
		if got := l.Best(vip, []string{"b", "c"}); got != want {
			t.Errorf("VIP %s goes to %s, want %s", vip, got, want)
		}
	}
}

func TestMovesEndWithEachVIPInItsZone(t *testing.T) {
	members := []string{"a1", "a2", "b1"}
	zones := Zones{
		VIPs:    map[string]string{"1": "a", "2": "a", "3": "b", "4": "b", "5": "b", "6": "c"}, // zone c has no member
		Members: map[string]string{"a1": "a", "a2": "a", "b1": "b"},
	}
	for seed := range uint64(200) {
		r := rand.New(rand.NewPCG(seed, 2))
		l := Layout{Holders: map[string]string{}, Pools: [][]string{{"1", "2", "3", "4", "5"}, {"6"}}, Zones: zones}
		for _, v := range l.used() {
			l.Holders[v] = members[r.IntN(len(members))]
		}
		for n := 0; slices.ContainsFunc(members, func(m string) bool { return len(l.Moves(m, members)) > 0 }); n++ {
			if n > 1000 {
				t.Fatalf("seed %d: the moves do not end: %v", seed, l.Holders)
			}
			if moves := l.Moves(members[r.IntN(len(members))], members); len(moves) > 0 {
				l.Holders[moves[0].VIP] = moves[0].To
			}
		}
		if h := l.Holders; h["1"][0] != 'a' || h["2"][0] != 'a' || h["1"] == h["2"] || h["3"] != "b1" || h["4"] != "b1" || h["5"] != "b1" || h["6"] == "b1" {
			t.Fatalf("seed %d: the VIPs end at %v", seed, h)
		}
	}
}
