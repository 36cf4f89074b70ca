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

func TestTheBestHeirHasTheFewestOfThePool(t *testing.T) {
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
