package partners

import (
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// A partner's new address has never answered, and neither has the partner of a new route. But if a destination names one host,
// the route itself promises that this host answers. This file decides for which ports, so that a port scan raises no alarm.

// maxGuessedPorts is how many ports of a host a route's pods may try before that counts as a port scan.
const maxGuessedPorts = 4

// namesOneHost reports whether the entry is a hostname, or a single address with listed ports.
func namesOneHost(entry *cluster.Destination) bool {
	return entry.Host != "" || (entry.CIDR.IsSingleIP() && len(entry.Ports) > 0)
}

// promises reports whether the host that the entry names should answer at the port. Those are the ports that have answered at any
// of the host's addresses. If none has, they are those that the entry lists one by one, and those to which the pods return.
func (h *history) promises(entry *cluster.Destination, port uint16, now time.Time) bool {
	for to := range h.known {
		if to.Port() == port {
			return true
		}
	}
	isListed := slices.Contains(entry.Ports, cluster.Port{Protocol: cluster.TCP, First: port, Last: port})
	return len(h.known) == 0 && (isListed || h.countsGuess(port, now))
}

// countsGuess records an attempt to a port of a host that has never answered, and reports whether it counts. A client returns
// to its few ports, and a scan moves on. h.guessed has when each port was last tried, with port 0 for all beyond the limit.
func (h *history) countsGuess(port uint16, now time.Time) bool {
	if h.guessed == nil {
		h.guessed = map[uint16]time.Time{}
	}
	_, isRepeated := h.guessed[port]
	if !isRepeated && len(h.guessed) >= maxGuessedPorts {
		port = 0
	}
	h.guessed[port] = now
	if _, isScan := h.guessed[0]; isScan {
		h.resetAttempts()
		return false
	}
	return isRepeated
}
