package election

import (
	"testing"
	"time"
)

// The kernel rounds the fence's timeout down to ticks, counts from the beginning of a tick, and may count one tick late.
func TestTheFenceFitsEveryKernelsTick(t *testing.T) {
	for _, hz := range []time.Duration{100, 250, 300, 1000} {
		tick := time.Second / hz
		for name, profile := range Profiles {
			timing := profile.ForTick(tick)
			if err := timing.Validate(); err != nil {
				t.Errorf("%s with HZ=%d: %v", name, hz, err)
			}
			if timing != profile && (name != "fast" || hz != 100) {
				t.Errorf("%s with HZ=%d becomes (%v), which members with another kernel report", name, hz, timing)
			}
			span := Config{Timing: timing, Tick: tick}.rules().span(timing)
			if span+tick > timing.Lease {
				t.Errorf("%s with HZ=%d: a fence of %v can outlast the lease of %v", name, hz, span, timing.Lease)
			}
			if shortest := (span - renewalTime).Truncate(tick) - tick; shortest < timing.Heartbeat {
				t.Errorf("%s with HZ=%d: the fence can close after %v, before the next heartbeat at %v", name, hz, shortest, timing.Heartbeat)
			}
		}
	}
}
