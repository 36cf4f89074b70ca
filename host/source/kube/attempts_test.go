package kube

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/sallyport/sallyport/e2e/await"
)

func TestALoadBalancerWithoutBackendsIsReported(t *testing.T) {
	t.Parallel()
	var repaired atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !repaired.Load() {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Content-Type", "application/json")
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	t.Cleanup(server.Close)
	c, err := connect(&rest.Config{Host: server.URL}, "test", slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	go follow(t.Context(), resource{client: c.core, plural: "pods", example: &corev1.Pod{}}, cache.NewStore(cache.MetaNamespaceKeyFunc), c.watchErrors)
	await.True(t, "the problem", func() bool {
		p := c.watchErrors.problems()
		return len(p) == 1 && strings.Contains(p[0].Message, "the connection to it broke")
	})
	repaired.Store(true)
	await.True(t, "the problem's end", func() bool { return len(c.watchErrors.problems()) == 0 })
}
