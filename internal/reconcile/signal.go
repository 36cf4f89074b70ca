package reconcile

// Signal wakes a goroutine that receives from it. Kicks that come while the goroutine is busy are merged into one.
type Signal chan struct{}

// NewSignal returns a Signal that has not been kicked.
func NewSignal() Signal { return make(Signal, 1) }

// Kick wakes the receiver, now or at its next receive. It never blocks.
func (s Signal) Kick() {
	select {
	case s <- struct{}{}:
	default:
	}
}
