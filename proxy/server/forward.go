package server

import (
	"net/netip"

	"github.com/sallyport/sallyport/proxy"
)

// excludes returns why the client may not use a forward, or nil.
func (s *Server) excludes(client netip.Addr) *proxy.Refusal {
	allowed, err := s.cfg.Allowed()
	if err != nil { // reach reports it
		return nil
	}
	refusal := allowed.Forward(client)
	if refusal != nil {
		s.excluded.note(allowed.Excluded[client])
	}
	return refusal
}

// Recheck resets the forwards of the clients that Config.Allowed now excludes. A new pod can connect before the view has it.
func (s *Server) Recheck() {
	if allowed, err := s.cfg.Allowed(); err == nil {
		s.doubted.forget(allowed)
	}
	for t := range s.forwards.Range {
		t.(*tunnel).recheck()
	}
}

func (t *tunnel) recheck() {
	if allowed, err := t.server.cfg.Allowed(); err == nil && allowed.Unseen[allowed.Excluded[t.from.Addr()]] {
		return
	}
	if refusal := t.server.excludes(t.from.Addr()); refusal != nil && t.why.Load() == nil {
		t.server.refused(t.from, "", t.target, refusal)
		t.end(&broken)
	}
}

func (t *tunnel) carryForward() {
	t.server.forwards.Store(t, nil)
	defer t.server.forwards.Delete(t)
	t.recheck() // the view may have changed during the dial
	t.carry()
}
