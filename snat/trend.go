package snat

import (
	"net/netip"
	"slices"
	"time"
)

// TrendOver is how far back a Trend looks: long enough that a burst is not taken for
// growth, short enough to warn of a leak that has just begun.
const TrendOver = 10 * time.Minute

// minSamples is the fewest samples from which a trend is computed.
const minSamples = 4

// Trend estimates from earlier counts how fast ports are being used up. It remembers only the
// destinations of the last call to Note.
type Trend struct{ seen map[trendKey][]sample }

type trendKey struct {
	vip   netip.Addr
	to    Destination
	first uint16 // of the range
}

type sample struct {
	at   time.Duration
	used int
}

// Forecast is a PortUse with its expected development.
type Forecast struct {
	PortUse
	// Growth in ports per second, negative where they become free.
	Growth float64
	// Left is the time until no port is free at this rate, or Never.
	Left time.Duration
}

// Never is the Left of ports that are not being used up.
const Never = time.Duration(-1)

// Note records the counts of each VIP at the time now, on the caller's clock, and returns their forecasts.
func (t *Trend) Note(now time.Duration, uses map[netip.Addr][]PortUse) map[netip.Addr][]Forecast {
	seen, out := map[trendKey][]sample{}, make(map[netip.Addr][]Forecast, len(uses))
	for vip, list := range uses {
		for _, u := range list {
			key := trendKey{vip, u.Destination, u.Range.First}
			samples := slices.Concat(t.seen[key], []sample{{now, u.Used}})
			for samples[0].at < now-TrendOver {
				samples = samples[1:]
			}
			seen[key] = samples
			out[vip] = append(out[vip], forecast(u, samples))
		}
	}
	t.seen = seen
	return out
}

func forecast(u PortUse, samples []sample) Forecast {
	f := Forecast{PortUse: u, Growth: slope(samples), Left: Never}
	free := u.Usable - u.Used
	if free <= 0 {
		f.Left = 0
	} else if f.Growth > 0 {
		// The cap of a year keeps the Duration from overflowing.
		f.Left = time.Duration(min(float64(free)/f.Growth, (365*24*time.Hour).Seconds()) * float64(time.Second))
	}
	return f
}

// slope returns the slope of the least-squares line through the samples, in ports per second.
func slope(samples []sample) float64 {
	if len(samples) < minSamples {
		return 0
	}
	var t, n float64
	for _, c := range samples {
		t, n = t+c.at.Seconds(), n+float64(c.used)
	}
	t, n = t/float64(len(samples)), n/float64(len(samples))
	var rise, run float64
	for _, c := range samples {
		dt := c.at.Seconds() - t
		rise, run = rise+dt*(float64(c.used)-n), run+dt*dt
	}
	if run == 0 {
		return 0
	}
	return rise / run
}
