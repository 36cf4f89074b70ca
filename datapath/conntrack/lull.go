package conntrack

import "time"

// longestLull limits a Lull, in case other software has changed entries unseen.
const longestLull = time.Hour

// Lull tells when a periodic dump would show nothing new. An entry changes only by activity, such as a packet, or by time. So
// while there is no activity, one dump serves until the first of its timeouts runs low, however many entries there are.
//
// The zero Lull is over.
type Lull struct {
	activity uint64
	began    time.Time
	length   time.Duration
	ending   time.Duration // the time left from which Refresh has work with an entry
}

// BeginLull is called before a dump. activity is a sum of counters, one of which grows whenever an entry changes.
func (t Timeouts) BeginLull(activity uint64) Lull {
	_, ending := t.shortAndEnding()
	return Lull{activity: activity, began: time.Now(), length: longestLull, ending: ending}
}

// See takes an entry of the dump.
func (l *Lull) See(e *Entry) { l.length = min(l.length, e.Timeout-l.ending) }

// Lasts reports whether the entries are as the dump has shown them, and need no Refresh.
func (l *Lull) Lasts(activity uint64) bool {
	return activity == l.activity && time.Since(l.began) < l.length
}
