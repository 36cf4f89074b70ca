package stream

import "github.com/sallyport/sallyport/datapath/flows"

// backlog has the batches and Beats that a standby has read together. They are merged, written to the table, and answered once.
type backlog struct {
	follower *Follower
	conn     *conn
	standby  *flows.Standby

	merged     flows.Merger
	unanswered flows.Kind // Changes if there is any batch, otherwise Beat or 0
	// The table's position once it has the batches.
	have  flows.Position
	exact bool
}

// add takes a message of the kind Changes or Beat.
func (b *backlog) add(m flows.Message) error {
	if b.merged.Len()+len(m.Changes) > flows.MaxChanges {
		if err := b.settle(); err != nil {
			return err
		}
	}
	changes, err := b.standby.Step(m, nil)
	if err != nil {
		return err
	}
	b.merged.Add(changes, b.follower.OnOutdated)
	b.have = b.standby.Position()
	b.exact = b.standby.Exact()
	if b.unanswered != flows.Changes {
		b.unanswered = m.Kind
	}
	return nil
}

// settle writes the batches to the table, and then answers.
func (b *backlog) settle() error {
	if b.unanswered == 0 {
		return nil
	}
	answer := b.standby.Answer(flows.Message{Kind: b.unanswered})
	if err := b.apply(); err != nil {
		return err
	}
	if err := b.follower.tellGap(b.conn, answer.Term); err != nil {
		return err
	}
	return b.conn.send(answer)
}

// apply writes the batches to the table.
func (b *backlog) apply() error {
	if b.unanswered == 0 {
		return nil
	}
	b.unanswered = 0
	if changes := b.merged.Take(); len(changes) > 0 {
		before, _ := b.follower.Position()
		b.follower.setPosition(before, false) // not exact while the changes are applied
		if err := b.follower.Table.Apply(changes); err != nil {
			return err
		}
	}
	b.follower.setPosition(b.have, b.exact)
	return nil
}
