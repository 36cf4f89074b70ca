package cluster

// Renumbering maps the old ID of a route to its new ID, or to 0 if the route was deleted. It lists only the IDs that changed
// between two plans. An ID is a hash of the name, so it can change when a route with the same hash is added or deleted. The old
// ID may then belong to another route.
type Renumbering map[uint16]uint16

// Renumber compares two plans' routes by their names.
func Renumber(before, now []PlannedRoute) Renumbering {
	ids := make(map[string]uint16, len(now))
	for _, r := range now {
		ids[r.Name] = r.ID
	}
	changed := Renumbering{}
	for _, r := range before {
		if ids[r.Name] != r.ID {
			changed[r.ID] = ids[r.Name]
		}
	}
	return changed
}

// Follow returns the present ID of the route that had the given one. If the route was deleted, exists is false.
func (r Renumbering) Follow(id uint16) (now uint16, exists bool) {
	now, changed := r[id]
	if !changed {
		return id, true
	}
	return now, now != 0
}

// Moves reports whether a route that still exists has another ID.
func (r Renumbering) Moves() bool {
	for _, now := range r {
		if now != 0 {
			return true
		}
	}
	return false
}
