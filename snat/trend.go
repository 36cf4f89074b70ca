package snat

import (
	"cmp"
	"net/netip"
	"slices"
	"time"
)

// TrendOver is how far back a Trend looks: long enough that a burst is not taken for growth, short enough to warn of a
// connection leak that has just begun.
const TrendOver = 10 * time.Minute

// minSamples is the fewest samples from which a trend is computed.
const minSamples = 4

// Trend estimates from earlier counts how fast a VIP's SNAT source ports are being used up, for each destination. It forgets a
// destination as soon as a call to Note leaves it out.
type Trend struct{ seen map[trendKey][]sample }

type trendKey struct {
	vip netip.Addr
	to  Destination
}

type sample struct {
	at time.Duration
	// share is the used fraction of the fullest range of source ports. Unlike a number of ports, it does not jump when another
	// range becomes the fullest.
	share float64
}

// Forecast is a PortUse with its expected development.
type Forecast struct {
	PortUse
	// Growth in ports per second, negative where they become free.
	Growth float64
	// Left is the time until no port is free at this rate, or Never.
	Left time.Duration
}

// Never is the value of Forecast.Left if the use of ports is not growing.
const Never = time.Duration(-1)

// Note records the counts of each VIP at the time now, on the caller's clock, and returns their forecasts.
func (t *Trend) Note(now time.Duration, uses map[netip.Addr][]PortUse) map[netip.Addr][]Forecast {
	seen, out := map[trendKey][]sample{}, make(map[netip.Addr][]Forecast, len(uses))
	for vip, list := range uses {
		for _, u := range list {
			// u.Source is set if the ports are those of a further egress IP that moves with the VIP.
			key := trendKey{cmp.Or(u.Source, vip), u.Destination}
			samples := slices.Concat(t.seen[key], []sample{{now, u.Share()}})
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
	f := Forecast{PortUse: u, Growth: slope(samples) * float64(u.Usable), Left: Never}
	free := u.Usable - u.Used
	if free <= 0 {
		f.Left = 0
	} else if f.Growth > 0 {
		// The cap of a year keeps the Duration from overflowing.
		f.Left = time.Duration(min(float64(free)/f.Growth, (365*24*time.Hour).Seconds()) * float64(time.Second))
	}
	return f
}

// slope returns the slope of the least-squares line through the samples, per second.
func slope(samples []sample) float64 {
	if len(samples) < minSamples {
		return 0
	}
	var t float64 // the mean time of the samples
	for _, c := range samples {
		t += c.at.Seconds()
	}
	t /= float64(len(samples))
	var rise, run float64
	for _, c := range samples {
		dt := c.at.Seconds() - t
		// Subtracting the first share does not change the slope, but makes it exactly 0 if all shares are equal.
		rise, run = rise+dt*(c.share-samples[0].share), run+dt*dt
	}
	if run == 0 {
		return 0
	}
	return rise / run
}
