package vip

import (
	"testing"
	"time"
)

func TestASpareVIPWaitsForItsOccupant(t *testing.T) {
	for _, c := range []struct {
		name      string
		answers   func(time.Duration) bool
		announced time.Duration
		reported  bool
	}{
		{"nobody has it", func(time.Duration) bool { return false }, 0, false},
		{"a switch answers for the last holder", func(at time.Duration) bool { return at < 2*time.Second }, ProbeAfter, false},
		{"the host gives it up", func(at time.Duration) bool { return at < time.Minute }, 11 * time.Minute, true},
		{"the host reboots first", func(at time.Duration) bool { return at < time.Minute || (at > 9*time.Minute && at < time.Hour) }, 70 * time.Minute, true},
	} {
		var o Occupancy
		var now time.Duration
		reported := false
		for next := o.Probed(now, c.answers(now)); next > 0; next = o.Probed(now, c.answers(now)) {
			reported = reported || o.Confirmed()
			now += next
		}
		if now > c.announced || now < c.announced-RecheckEvery || reported != c.reported {
			t.Errorf("%s: announced after %v, reported: %t", c.name, now, reported)
		}
	}
}
