package cluster

// Effect is what a Problem does to the traffic that routes select, contrary to what the routes' author intended. The overall
// verdict that `sallyport status` prints follows from the effects of all Problems.
//
// The code that finds a problem sets Bypass or Drop. FillEffects fills in NoEffect before an agent or gateway reports it.
type Effect string

// Effects of Problems.
const (
	Bypass   Effect = "bypass" // traffic may leave without the VIP
	Drop     Effect = "drop"   // traffic is dropped or rejected, or gets no reply
	NoEffect Effect = "none"   // neither happens, at least until the next failure or reboot
)

// Weight orders effects for display. The heaviest comes first.
func (e Effect) Weight() int {
	switch e {
	case Drop:
		return 2
	case Bypass:
		return 1
	default:
		return 0
	}
}

// FillEffects gives NoEffect to the problems that have no Effect.
func FillEffects(problems []Problem) {
	for i := range problems {
		if problems[i].Effect == "" {
			problems[i].Effect = NoEffect
		}
	}
}
