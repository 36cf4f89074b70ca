package server

import (
	"maps"
	"net/netip"
	"sync"
	"time"

	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/proxy"
)

// A forward (a listener of the proxy with a fixed target) serves the pods of the namespaces that may use it. It identifies a
// client's pod by its source address. But the kubelet reports a pod's address only after the pod has started. So the forward delays
// a client with an unknown address, until the view (the cached cluster state) has the address or maxDelay has passed. Some
// addresses never become known: a node's own processes can have one in the pod CIDR too, such as that of flannel's device.

const (
	// maxDelay is how long after an address's first connection its clients may wait.
	maxDelay      = 5 * time.Second
	viewPollEvery = 50 * time.Millisecond
	// delayedKeptFor is how long an address is remembered after its last connection, so that a node's own processes, whose
	// address never becomes known, wait only once.
	delayedKeptFor = time.Hour
)

// delayedClients remembers the unknown client addresses that a forward has delayed.
type delayedClients struct {
	mu   sync.Mutex
	seen map[netip.Addr]checkTimes
}

// checkTimes has the times at which an address was first and last checked.
type checkTimes struct{ first, last time.Time }

// until returns the end of the address's wait.
func (d *delayedClients) until(client netip.Addr) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.seen == nil {
		d.seen = map[netip.Addr]checkTimes{}
	}
	now := time.Now()
	seen, is := d.seen[client]
	if !is {
		seen.first = now
	}
	d.seen[client] = checkTimes{seen.first, now}
	return seen.first.Add(maxDelay)
}

// forget drops the addresses that were not seen for delayedKeptFor, and those that the view now knows. The next pod with such
// an address must wait again.
func (d *delayedClients) forget(allowed *proxy.Allowed) {
	d.mu.Lock()
	defer d.mu.Unlock()
	maps.DeleteFunc(d.seen, func(addr netip.Addr, seen checkTimes) bool {
		return allowed.KnownAddrs[addr] || time.Since(seen.last) > delayedKeptFor
	})
}

// awaitView delays a client that may be a starting pod.
func (s *Server) awaitView(client netip.Addr) {
	for {
		allowed, err := s.cfg.Allowed()
		if err != nil || !allowed.MayBeNewPod(client) || time.Now().After(s.delayed.until(client)) || !reconcile.Pause(s.tunnelsCtx, viewPollEvery) {
			return
		}
	}
}
