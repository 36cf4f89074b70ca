package search

import (
	"maps"
	"slices"

	"github.com/sallyport/sallyport/datapath/conntrack"
)

// mostSampled limits the sample of steered connections. Other software may clear a connection's ct mark, and repeated ACKs may
// shorten its timeout. Events about such changes would cost five times as much as those about new entries. So checkSample polls a
// sample instead.
const mostSampled = 1024

// observe adds an entry to the sample if it is steered, and its connection has not ended. It shows every entry to the observers.
func (s *suspects) observe(e *conntrack.Entry) {
	if s.markOf(e) != 0 && !e.Over() && len(s.sample) < mostSampled {
		s.sample[e.Original] = true
	}
	for _, see := range s.observers {
		see(e)
	}
}

// checkSample shows the sampled connections to the observers again. If one has lost its ct mark, the next search dumps.
func (s *suspects) checkSample() {
	sample := slices.Collect(maps.Keys(s.sample))
	clear(s.sample)
	err := conntrack.LookUp(sample, func(e *conntrack.Entry) {
		if s.markOf(e) == 0 {
			s.watched.SetIncomplete()
		} else {
			s.observe(e)
		}
	})
	if err != nil {
		s.watched.SetIncomplete()
	}
}
