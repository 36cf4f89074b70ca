package flows

import "time"

// ReadEvery is how often a standby reads the stream while changes keep arriving. A batch survives the holder's crash once it is in
// the standby's socket, so it need not wake the standby. A lag below ReadEvery is therefore normal.
const ReadEvery = 250 * time.Millisecond

// Merger reduces consecutive batches to one change for each flow. A standby so never creates the entry of a connection that has
// already ended. The zero value is empty.
type Merger struct {
	changes []Change
	index   map[Key]int // each flow's index in changes
}

// Add adds a batch. It calls outdated with each flow that an added change replaces.
func (m *Merger) Add(batch []Change, outdated func(Flow)) {
	if m.index == nil {
		m.index = map[Key]int{}
	}
	for _, c := range batch {
		i, again := m.index[c.Flow.Key]
		if !again {
			m.index[c.Flow.Key] = len(m.changes)
			m.changes = append(m.changes, c)
			continue
		}
		if earlier := m.changes[i]; earlier.Op != Delete && outdated != nil {
			outdated(earlier.Flow)
		}
		m.changes[i] = c.coalesce(m.changes[i], false)
	}
}

// Len returns the number of flows that have a change.
func (m *Merger) Len() int { return len(m.changes) }

// Take empties the Merger, and returns its changes. They are valid until the next Add. Apply their deletions first, because a flow
// may have the port of one that has ended.
func (m *Merger) Take() []Change {
	changes := m.changes
	m.changes = m.changes[:0]
	clear(m.index)
	return changes
}
