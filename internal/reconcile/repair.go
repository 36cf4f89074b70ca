package reconcile

import "time"

// These limits keep a Loop from fighting with other software that keeps changing the same rules or routes.
const (
	// immediateRepairs is how many changes by other programs are undone immediately within a minute. A program that makes
	// more is undoing our work just as fast, and the two would keep the host busy.
	immediateRepairs = 10
	// Further runs are delayed by firstRepairDelay, which doubles each time up to maxRepairDelay. Once the delay reaches
	// fightDelay, ContestedObject reports the object that keeps being changed.
	firstRepairDelay = 100 * time.Millisecond
	maxRepairDelay   = 5 * time.Second
	fightDelay       = time.Second
)

// Repair requests a run because other software has changed one of Sallyport's objects. what names that object. Repair
// never blocks.
func (l *Loop) Repair(what string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.repairing { // a repair is already waiting to run
		return
	}
	l.repairing, l.lastChanged = true, what
	wait := l.repairDelay()
	l.Log.Warn("other software changed Sallyport's rules or routes, restoring them", "changed", what, "in_ms", wait.Milliseconds())
	if wait == 0 {
		l.Kick()
		return
	}
	time.AfterFunc(wait, l.Kick)
}

// ContestedObject returns the name of the object that another program keeps changing, or "" if there is none.
func (l *Loop) ContestedObject() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.repairDelay() < fightDelay {
		return ""
	}
	return l.lastChanged
}

// repairDelay returns how long the next Repair delays its run. The caller holds l.mu.
func (l *Loop) repairDelay() time.Duration {
	// l.repaired has the start times of the repairs. Only those of the last minute count.
	for len(l.repaired) > 0 && time.Since(l.repaired[0]) > time.Minute {
		l.repaired = l.repaired[1:]
	}
	if len(l.repaired) < immediateRepairs {
		return 0
	}
	return min(firstRepairDelay<<min(len(l.repaired)-immediateRepairs, 10), maxRepairDelay)
}
