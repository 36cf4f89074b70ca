package mirror

import (
	"context"
	"log/slog"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/flows/conntrack"
)

// Alone cleans up conntrack entries after a VIP moves, for gateways that do not replicate connections. It runs until
// the context ends. When a VIP goes elsewhere, Alone deletes its entries: the connections live on there, so their TCP
// windows here would be stale if the VIP came back. Conntrack would then call their packets invalid
// (nf_conntrack_proto_tcp.c, tcp_in_window), whereas it picks up a connection that it does not know. When a VIP
// arrives, Alone makes its entries liberal, because the VIP may have been elsewhere without this gateway's knowledge.
func Alone(ctx context.Context, name string, holds Holds, scopes []conntrack.Scope, log *slog.Logger) error {
	g, ctx := errgroup.WithContext(ctx)
	for _, s := range scopes {
		g.Go(func() error {
			var last election.Status
			for {
				changed := holds.Changed()
				if now := holds.State(s.VIP); now.Holder != "" && (now.Holder != last.Holder || now.Term != last.Term) {
					last = now
					afterMove(ctx, s, now.Holder == name, log)
				}
				select {
				case <-ctx.Done():
					return nil
				case <-changed:
				}
			}
		})
	}
	return g.Wait()
}

func afterMove(ctx context.Context, s conntrack.Scope, here bool, log *slog.Logger) {
	var n int
	var err error
	if here {
		n, err = restoreNow(ctx, s)
	} else {
		n, err = s.Filter().Forget(s.Has)
	}
	if err != nil {
		log.Error("cannot update the conntrack entries of a VIP that moved", "vip", s.VIP, "here", here, "error", err)
		return
	}
	log.Debug("updated the conntrack entries of a VIP that moved", "vip", s.VIP, "here", here, "connections", n)
}

func restoreNow(ctx context.Context, s conntrack.Scope) (int, error) {
	timeouts, err := conntrack.ReadTimeouts()
	if err != nil {
		return 0, err
	}
	return restore(ctx, s, timeouts)
}

// restore gives a standby's entries the timeouts of a holder and makes them liberal. It returns how many it had to
// change, and stops early if the context ends.
func restore(ctx context.Context, s conntrack.Scope, t conntrack.Timeouts) (int, error) {
	w, err := conntrack.NewWriter()
	if err != nil {
		return 0, err
	}
	defer w.Close()
	defer context.AfterFunc(ctx, w.Close)()
	return s.Restore(w, t)
}
