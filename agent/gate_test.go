package agent

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/sallyport/sallyport/agent/cni"
	"github.com/sallyport/sallyport/agent/holders"
	"github.com/sallyport/sallyport/agent/podports"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/arrivals"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/host/view"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// unreliableSource delivers one view, and is then available or not.
type unreliableSource struct {
	snap      cluster.Snapshot
	available atomic.Bool
}

func (s *unreliableSource) Run(ctx context.Context, deliver func(cluster.Snapshot)) error {
	deliver(s.snap)
	<-ctx.Done()
	return nil
}

func (s *unreliableSource) Current() bool { return s.available.Load() }

// A view that the source no longer updates may lack a route that selects the pod.
func TestTheAgentSaysYesOnlyWhileItsSourceIsAvailable(t *testing.T) {
	pod := cluster.Arrival{UID: "u", Addrs: []netip.Addr{netip.MustParseAddr("10.244.1.7")}}
	source := &unreliableSource{snap: cluster.Snapshot{Pods: []cluster.Pod{{UID: pod.UID, Node: "n1", Addrs: pod.Addrs}}}}
	dir, log := t.TempDir(), slog.New(slog.DiscardHandler)
	a := &Agent{podPorts: &podports.Binder{}, reporter: &holders.Reporter{}}
	a.loop = reconcile.New("agent", log, func(context.Context) error {
		a.arrivals.AddToPods(source.snap.Pods)
		a.arrivals.Applied()
		return nil
	})
	a.arrivals = arrivals.New(a.loop.Hurry)
	a.view = view.NewView(source, dir, "agent", func() {}, log)
	a.gate = cni.New(cni.Config{ConfDir: dir, BinDir: dir, RunDir: dir, Node: "n1"}, nil, log)
	a.releasesPods.Store(true)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() { _ = a.loop.Run(t.Context()) })
	running.Go(func() { _ = a.view.Run(t.Context()) })
	running.Go(func() { _ = a.gate.Listen(t.Context(), a.handleNewPod) })

	plugin := cni.PluginConf{RunDir: dir}
	for _, arrival := range []cluster.Arrival{pod, {}} {
		source.available.Store(true)
		await.True(t, "the agent says yes", func() bool { return plugin.Announce(arrival) })
		source.available.Store(false)
		if plugin.Announce(arrival) {
			t.Errorf("the agent says yes to %+v without its source", arrival)
		}
	}
}
