package main

import (
	"slices"
	"testing"
)

func TestAVerdictPrintsWhatItJudges(t *testing.T) {
	noisy := trials{1.20, 1.29, 1.31, 1.40}
	for _, c := range []struct{ got, want string }{
		{noisy.atMost(1.25), "1.29 (1.20 to 1.31), target at most 1.25: undecided"},
		{noisy.atMost(1.31), "1.29 (1.20 to 1.31), target at most 1.31: met"},
		{noisy.atMost(1.19), "1.29 (1.20 to 1.31), target at most 1.19: MISSED"},
		{noisy.atLeast(1.20), "1.29 (1.20 to 1.31), target at least 1.20: met"},
		{noisy.atLeast(1.30), "1.29 (1.20 to 1.31), target at least 1.30: undecided"},
		{noisy.atLeast(1.32), "1.29 (1.20 to 1.31), target at least 1.32: MISSED"},
		{trials{1.252, 1.252, 1.252, 1.252}.atMost(1.25), "1.25 (1.25 to 1.25), target at most 1.25: met"},
		{trials{1}.atMost(1.25), "1.00 (1.00 to 1.00), target at most 1.25: undecided, too few trials"},
	} {
		if c.got != c.want {
			t.Errorf("got  %s\nwant %s", c.got, c.want)
		}
	}
}

func TestEveryLabGetsAllTrialsInTurn(t *testing.T) {
	for trials, wantOrder := range map[int][]int{1: {0, 1}, 2: {0, 1, 1, 0}, 4: {0, 1, 1, 0, 0, 1}, 15: {0, 1, 1, 0, 0, 1}} {
		var order []int
		var ran [2]int
		err := oneLabAtATime(2, trials, func(lab, share int) error {
			order = append(order, lab)
			ran[lab] += share
			return nil
		})
		if err != nil || ran != [2]int{trials, trials} || !slices.Equal(order, wantOrder) {
			t.Errorf("%d trials: the labs ran %v, in the order %v: %v", trials, ran, order, err)
		}
	}
}
