package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

func TestStatusWaitsUntilReady(t *testing.T) {
	var refusals atomic.Int64
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/status" {
			_, _ = w.Write([]byte(`{"program": "gateway"}`))
		} else if refusals.Add(-1) >= 0 {
			http.Error(w, "no holder", http.StatusServiceUnavailable)
		}
	}))
	defer server.Close()
	status := func(wait time.Duration) error {
		cmd := statusCommand()
		cmd.SetOut(new(strings.Builder))
		cmd.SetErr(new(strings.Builder))
		cmd.SetArgs([]string{"--http", server.Listener.Addr().String(), "--wait", wait.String()})
		return cmd.Execute()
	}
	refusals.Store(2)
	if err := status(time.Hour); err != nil || refusals.Load() != -1 {
		t.Errorf("status ended with %d refusals left: %v", refusals.Load(), err)
	}
	refusals.Store(1 << 30)
	if err := status(10 * time.Millisecond); err == nil || !strings.Contains(err.Error(), "--wait 10ms: not ready") {
		t.Errorf("status of a gateway that is never ready: %v", err)
	}
}
