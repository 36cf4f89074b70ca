package stream_test

import (
	"context"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/gateway/replication/stream"
)

func TestBatchesWaitInTheStandbysSocketUntilTheyAreNeeded(t *testing.T) {
	stream.ReadOnlyWhenWoken(t)
	for _, cause := range []string{"an overdue holder", "a handover to it", "a handover to another", "the end of its role", "many changes"} {
		t.Run(cause, func(t *testing.T) {
			h := hold(t, credentials(t, "a"), 1)
			w := follower(h, "standby", 1, h.credentials)
			ctx, endRole := context.WithCancel(t.Context())
			defer endRole()
			ended := make(chan error, 1)
			go func() { ended <- w.Run(ctx) }()
			await.Until(t, w.equals(h))
			h.change(flows.Put, 1) // the first batch after a quiet period wakes the standby
			await.Until(t, w.equals(h))
			// A batch is still read at once if it arrives before the standby has begun to wait.
			n := 1
			await.True(t, "a new connection waits in the standby's socket", func() bool {
				n++
				h.change(flows.Put, n)
				time.Sleep(20 * time.Millisecond)
				return w.Unread()
			})
			switch cause {
			case "an overdue holder": // the election calls it at each step
				await.True(t, "the socket is read", func() bool { w.Hurry(); return !w.Unread() })
			case "a handover to it":
				go func() { _ = h.feed.Await(ctx, "standby") }()
			case "a handover to another":
				go func() { _ = h.feed.Await(ctx, "another") }()
			case "the end of its role":
				endRole()
			case "many changes":
				for more := range 100 {
					h.change(flows.Put, 10000+more)
				}
			}
			await.True(t, "the standby has the connection", func() bool { return w.table.copy()[flow(n).Key] == flow(n) })
			endRole()
			if err := await.From(t, ended); err != nil {
				t.Error(err)
			}
		})
	}
}
