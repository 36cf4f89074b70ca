package reconcile

import "time"

const (
	// promptMends is how many changes by other programs are undone immediately within a minute. A program that makes
	// more is undoing our work just as fast, and the two would keep the host busy.
	promptMends = 10
	// Further runs are delayed by firstMendDelay, which doubles each time up to maxMendDelay. Once the delay reaches
	// fightDelay, Undone reports the fight.
	firstMendDelay = 100 * time.Millisecond
	maxMendDelay   = 5 * time.Second
	fightDelay     = time.Second
)

// Mend asks for a run because another program has changed the object of ours that what names. It never blocks.
func (l *Loop) Mend(what string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mending {
		return
	}
	l.mending, l.undone = true, what
	wait := l.mendDelay()
	l.Log.Warn("other software changed Sallyport's rules or routes, restoring them", "changed", what, "in_ms", wait.Milliseconds())
	if wait == 0 {
		l.Kick()
		return
	}
	time.AfterFunc(wait, l.Kick)
}

// Undone returns the name of the object that another program keeps changing, or "" if there is none.
func (l *Loop) Undone() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.mendDelay() < fightDelay {
		return ""
	}
	return l.undone
}

// mendDelay returns how long the next Mend delays its run. The caller holds l.mu.
func (l *Loop) mendDelay() time.Duration {
	for len(l.mended) > 0 && time.Since(l.mended[0]) > time.Minute {
		l.mended = l.mended[1:]
	}
	if len(l.mended) < promptMends {
		return 0
	}
	return min(firstMendDelay<<min(len(l.mended)-promptMends, 10), maxMendDelay)
}
