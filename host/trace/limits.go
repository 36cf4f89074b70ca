package trace

// limits is the step of `sallyport trace` for connection and bandwidth limits. It reports whether the VIP's holder, h, rejects
// the pod's new connections, and which limits the pod's route has. w.add takes a verdict, what was found, what was expected, and
// how to fix it. w.ok adds a result that has passed.
func (w *walk) limits(h Gateway) {
	w.name = "limits"
	switch {
	case len(h.Rejections) > 0:
		w.add(Wrong, firstFew(h.Rejections), "room for a new connection",
			"follow the advice in the message; `sallyport status` shows the pods with the most connections")
	case h.Limits.ConnectionsPerPod > 0:
		w.ok("the pod is below the route's limit of %d connections", h.Limits.ConnectionsPerPod)
	}
	if h.Limits.Megabits > 0 {
		w.ok("the route is limited to %d Mbit/s in each direction", h.Limits.Megabits)
	}
}
