package server

import (
	"net/netip"

	"github.com/sallyport/sallyport/proxy"
)

// A forward is a listener of the proxy with a fixed target. It has no password, so it checks the namespace of the pod that has
// the client's address: when the client connects, and again whenever the cluster state changes.
// A tunnel here is a client's proxied connection, not the VXLAN tunnel.

// checkForwardClient returns why the client may not use a forward, or nil.
func (s *Server) checkForwardClient(client netip.Addr) *proxy.Refusal {
	allowed, err := s.cfg.Allowed()
	if err != nil { // no cluster state yet; openTarget reports that to the client
		return nil
	}
	if namespace, denied := allowed.DeniedPods[client]; denied {
		s.denied.note(namespace) // to report it
	}
	return allowed.CheckForwardClient(client)
}

// Recheck resets the open tunnels of forwards whose clients Config.Allowed now excludes. A new pod of a denied namespace can
// have such a tunnel, if it connected before the view (the cached cluster state) had the pod.
func (s *Server) Recheck() {
	if allowed, err := s.cfg.Allowed(); err == nil {
		s.delayed.forget(allowed) // prunes awaitView's record of the unknown clients that it has delayed
	}
	for t := range s.forwards.Range {
		t.(*tunnel).recheck()
	}
}

// recheck resets the tunnel if its client is denied. It leaves the tunnel open while the labels of the client's namespace are
// unknown, because they may yet permit the client.
func (t *tunnel) recheck() {
	if allowed, err := t.server.cfg.Allowed(); err == nil && allowed.UnknownNamespaces[allowed.DeniedPods[t.from.Addr()]] {
		return
	}
	// t.why is nil while the tunnel is open.
	if refusal := t.server.checkForwardClient(t.from.Addr()); refusal != nil && t.why.Load() == nil {
		t.server.refused(t.from, "", t.target, refusal)
		t.end(&broken) // resets both connections
	}
}

// copyForward is like copyBothWays, and registers the tunnel for Recheck meanwhile.
func (t *tunnel) copyForward() {
	t.server.forwards.Store(t, nil)
	defer t.server.forwards.Delete(t)
	t.recheck() // the view may have changed during the dial
	t.copyBothWays()
}
