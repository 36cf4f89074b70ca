package main

import (
	"fmt"
	"slices"
	"time"
)

// trials are the values of one figure, in the order they were measured.
type trials []float64

// quantile is the value at the nearest rank.
func (t trials) quantile(q float64) float64 {
	if len(t) == 0 {
		return 0
	}
	all := slices.Sorted(slices.Values(t))
	rank := int(q*float64(len(all)) + 0.999999)
	return all[min(max(rank, 1), len(all))-1]
}

func (t trials) median() float64 { return t.quantile(0.5) }

// against are the ratios to another figure, trial by trial of the same round.
func (t trials) against(base trials) trials {
	var ratios trials
	for i := range min(len(t), len(base)) {
		if base[i] != 0 {
			ratios = append(ratios, t[i]/base[i])
		}
	}
	return ratios
}

// times returns the values multiplied by a factor.
func (t trials) times(factor float64) (scaled trials) {
	for _, value := range t {
		scaled = append(scaled, factor*value)
	}
	return scaled
}

// inRange renders the median of ratios, and between what the middle half of them lies.
func (t trials) inRange() string {
	return fmt.Sprintf("%.2f (%.2f to %.2f)", t.median(), t.quantile(.25), t.quantile(.75))
}

func (t *trials) add(d time.Duration) { *t = append(*t, d.Seconds()) }

// millis renders median and p95 in milliseconds.
func (t trials) millis() string { return t.inMillis("%.0f") }

func (t trials) inMillis(format string) string {
	if len(t) == 0 {
		return "none"
	}
	return fmt.Sprintf(format+" / "+format, t.median()*1e3, t.quantile(0.95)*1e3)
}
