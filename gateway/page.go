package gateway

import (
	"context"
	"net/http"

	"github.com/sallyport/sallyport/host/priority"
	"github.com/sallyport/sallyport/inspect/page"
)

// Page returns the handlers of the status page and of the event stream that keeps it current.
func (r *Replica) Page() (document, events http.HandlerFunc) {
	return r.page.Document, r.page.Events
}

// pageView returns what the page shows. It runs at ordinary priority, so that it delays no packet or heartbeat.
func (r *Replica) pageView(ctx context.Context) (v page.View) {
	priority.Ordinary(func() {
		snap, _ := r.view.Snapshot()
		nodes := make([]string, 0, len(snap.Nodes))
		for _, n := range snap.Nodes {
			nodes = append(nodes, n.Name)
		}
		v = page.See(r.Status(ctx), r.owner.Spells, nodes)
	})
	return v
}
