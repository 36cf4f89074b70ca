package holderapi

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/host/dnscache"
)

func TestAgentsGetACacheAfterTheStandbys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lag = 4 * standbyRecheck
		var version atomic.Uint64
		var left atomic.Bool
		s := Server{
			AppliedCache: func(netip.Addr) (dnscache.Cache, uint64, <-chan struct{}) {
				return dnscache.Cache{}, version.Load(), nil
			},
			Standbys: func() []string {
				if left.Load() {
					return nil
				}
				return []string{"b"}
			},
		}
		ask := func(header http.Header) {
			r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, path, nil)
			r.Header = header
			s.serve(httptest.NewRecorder(), r, netip.Addr{}, netip.Addr{})
		}
		has := func(name string, version uint64) func() {
			return func() { ask(http.Header{standbyHeader: {name}, "If-None-Match": {tagOf(version)}}) }
		}
		for _, step := range []struct {
			standby  string
			version  uint64
			afterLag func()
			wait     time.Duration
		}{
			{"lags", 1, has("b", 1), lag},
			{"has another holder's version", 2, has("b", 1000), standbyTimeout},
			{"has missed a version", 3, has("b", 3), 0},
			{"has caught up", 4, has("b", 4), lag},
			{"is silent while another gateway asks", 5, has("c", 5), standbyTimeout},
			{"has missed a version again", 6, has("b", 6), 0},
			{"leaves", 7, func() { left.Store(true) }, lag},
		} {
			version.Store(step.version)
			time.AfterFunc(lag, step.afterLag)
			began := time.Now()
			ask(http.Header{"User-Agent": {Agent}})
			if waited := time.Since(began); waited < step.wait || waited > step.wait+standbyRecheck {
				t.Errorf("the standby %s: the agent waited %v, want %v", step.standby, waited, step.wait)
			}
			time.Sleep(2 * pollTimeout)
		}
	})
}
