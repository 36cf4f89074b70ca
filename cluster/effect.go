package cluster

// Effect is what a Problem does to the traffic that routes select, contrary to what the routes' author intended. The overall
// verdict that `sallyport status` prints follows from the effects of all Problems.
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
