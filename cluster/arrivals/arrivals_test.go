package arrivals

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

func TestAnArrivalLastsUntilTheAPIReportsThePod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		addrs := []netip.Addr{netip.MustParseAddr("10.244.1.7")}
		a, pod := cluster.Arrival{UID: "u1", Node: "n1", Addrs: addrs}, cluster.Pod{UID: "u1", Node: "n1"}
		l, ended := New(func() {}), make(chan error, 1)
		step := func(what string, pods []cluster.Pod, apply, wantEnded, wantBelieved bool) {
			t.Helper()
			synctest.Wait()
			if l.AddToPods(pods); apply {
				l.Applied()
			}
			synctest.Wait()
			if len(ended) > 0 != wantEnded || l.IsAccepted(a) != wantBelieved {
				t.Errorf("%s: Add has ended: %t, believed: %t", what, len(ended) > 0, l.IsAccepted(a))
			}
		}
		go func() { ended <- l.Add(t.Context(), a) }()
		step("before the view has the pod", nil, true, false, false)
		step("before the kernel has the rules", []cluster.Pod{pod}, false, false, true)
		step("applied", []cluster.Pod{pod}, true, true, true)
		if err := errors.Join(<-ended, l.Add(t.Context(), a)); err != nil {
			t.Error(err)
		}
		go func() { ended <- l.Renew(t.Context(), a) }()
		step("a new sandbox, before the kernel has the rules", []cluster.Pod{pod}, false, false, true)
		step("a new sandbox, applied", []cluster.Pod{pod}, true, true, true)
		if err := <-ended; err != nil {
			t.Error(err)
		}
		step("published", []cluster.Pod{{UID: "u1", Node: "n1", Addrs: addrs}}, true, false, false)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := l.Add(ctx, a); !errors.Is(err, ErrUnconfirmed) || len(l.entries) > 0 {
			t.Errorf("an arrival that is never confirmed: %v, %d entries stay", err, len(l.entries))
		}
	})
}
