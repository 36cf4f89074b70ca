package statuspage

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"
)

// Events streams the page's data (View) as server-sent events: once at the start, and again whenever it changes.
func (p *Page) Events(w http.ResponseWriter, r *http.Request) {
	select {
	case p.readers <- struct{}{}: // takes one of the maxReaders places
		defer func() { <-p.readers }()
	default:
		w.Header().Set("Retry-After", "5")
		why := fmt.Sprintf("%d status pages are already open on this gateway: use another gateway, or close a page", maxReaders)
		http.Error(w, why, http.StatusServiceUnavailable)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "text/event-stream")
	h.Set("Cache-Control", "no-store")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("X-Accel-Buffering", "no") // keeps proxies from buffering the events
	out := http.NewResponseController(w)
	tick := time.NewTicker(refreshEvery)
	defer tick.Stop()
	var sent []byte
	for {
		changed := p.nextChange()
		view, err := p.currentView(r.Context())
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		message := []byte(": still so\n\n") // an SSE comment, as a keep-alive if nothing has changed
		if !bytes.Equal(view, sent) {
			// Send the gateway's time, because the reader's clock may differ. It is outside the view, so that the
			// passing of time does not count as a change.
			message = fmt.Appendf(nil, "data: {\"now\":%d,\"view\":%s}\n\n", time.Now().UnixMilli(), view)
			sent = view
		}
		// The deadline disconnects a reader that does not read.
		_ = out.SetWriteDeadline(time.Now().Add(writeTimeout)) // fails only without deadlines, as in tests
		if _, err := w.Write(message); err != nil {
			return
		}
		if err := out.Flush(); err != nil {
			return
		}
		select {
		case <-r.Context().Done():
			return
		case <-changed:
		case <-tick.C:
		}
	}
}

// currentView returns the encoded view. All readers share it, so it may be a moment old.
func (p *Page) currentView(ctx context.Context) ([]byte, error) {
	p.cacheMu.Lock()
	defer p.cacheMu.Unlock()
	changes := p.changes.Load()
	// The cache expires a little before refreshEvery, so that a reader's next tick never gets the copy of its last tick.
	if p.cached != nil && changes == p.cachedChanges && time.Since(p.cachedAt) < refreshEvery*9/10 {
		return p.cached, nil
	}
	view, err := json.Marshal(p.buildView(context.WithoutCancel(ctx))) // other readers share the result
	if err != nil {
		return nil, fmt.Errorf("encode the page's data: %w", err)
	}
	p.cached, p.cachedAt, p.cachedChanges = view, time.Now(), changes
	return view, nil
}
