package kube

import (
	"io"
	"log/slog"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

// restartingServer answers one list, and then refuses connections until it is back. It has then forgotten all resourceVersions.
type restartingServer struct {
	back    time.Time
	expired time.Time
	// relists gets the time from an expired watch to the next list.
	relists chan time.Duration
}

func (s *restartingServer) RoundTrip(r *http.Request) (*http.Response, error) {
	answer := func(status int, body string) (*http.Response, error) {
		return &http.Response{StatusCode: status, Header: http.Header{"Content-Type": {runtime.ContentTypeJSON}}, Body: io.NopCloser(strings.NewReader(body))}, nil
	}
	switch query := r.URL.Query(); {
	case query.Has("sendInitialEvents"):
		return answer(http.StatusUnprocessableEntity, "")
	case !query.Has("watch"):
		if !s.expired.IsZero() && query.Get("fieldSelector") != "metadata.name=none" { // not the probe for a restore
			s.relists <- time.Since(s.expired)
		}
		return answer(http.StatusOK, `{"apiVersion": "v1", "kind": "PodList", "metadata": {"resourceVersion": "1"}}`)
	case time.Now().Before(s.back):
		return nil, syscall.ECONNREFUSED
	}
	s.expired = time.Now()
	return answer(http.StatusOK, `{"type": "ERROR", "object": {"apiVersion": "v1", "kind": "Status", "status": "Failure", "reason": "Expired", "code": 410}}`)
}

func TestARestartedAPIServerIsListedSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := &restartingServer{back: time.Now().Add(time.Minute), relists: make(chan time.Duration)}
		c := &Client{config: &rest.Config{Host: "api.test"}, http: &http.Client{Transport: server}}
		core, err := c.group(corev1.SchemeGroupVersion, "/api", runtime.ContentTypeJSON)
		if err != nil {
			t.Fatal(err)
		}
		pods := resource{client: core, plural: "pods", example: &corev1.Pod{}}
		go follow(t.Context(), pods, cache.NewStore(cache.MetaNamespaceKeyFunc), newWatchErrors(c.config.Host, slog.New(slog.DiscardHandler)))
		// This server lets every watch expire, so further lists must still back off.
		for _, least := range []time.Duration{time.Second / 2, time.Second, 2 * time.Second} {
			if waited := <-server.relists; waited < least || waited > 2*least {
				t.Errorf("a list came %v after the expired watch, want %v to %v", waited, least, 2*least)
			}
		}
	})
}
