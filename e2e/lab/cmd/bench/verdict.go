package main

import (
	"fmt"
	"math"
)

// fewestTrials is how many trials it takes to tell their noise.
const fewestTrials = 4

// atMost judges a figure that should not exceed its target, and atLeast one that should reach it.
func (t trials) atMost(target float64) string  { return t.judge(target, "at most", 1) }
func (t trials) atLeast(target float64) string { return t.judge(target, "at least", -1) }

// judge renders the median, the middle half, the target and the verdict. The middle half is the noise: a target within it
// is undecided. worse is the sign of a change for the worse.
func (t trials) judge(target float64, bound string, worse float64) string {
	meets := func(quantile float64) bool {
		printed := math.Round(100*t.quantile(quantile)) / 100
		return worse*printed <= worse*target
	}
	word := "undecided"
	switch {
	case len(t) < fewestTrials:
		word += ", too few trials"
	case meets(.25) && meets(.75):
		word = "met"
	case !meets(.25) && !meets(.75):
		word = "MISSED"
	}
	return fmt.Sprintf("%s, target %s %.2f: %s", t.inRange(), bound, target, word)
}

// verdict tells whether a single value, such as a count or a worst case, has met its target.
func verdict(what string, value, target float64, met bool, format string) {
	word := "MISSED"
	if met {
		word = "met"
	}
	progress("%s: "+format+", target "+format+": %s", what, value, target, word)
}
