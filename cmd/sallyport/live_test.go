package main

import (
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

func TestStatusWaitsForALiveView(t *testing.T) {
	const liveFrom = 4 // the query that first finds the view live
	var queries atomic.Int32
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/status" {
			refused := cluster.Problem{Object: cluster.Object{Name: "API server"}, Reason: cluster.Unreadable, Message: "it refuses connections"}
			json.NewEncoder(w).Encode(status.Status{Program: "gateway", Node: "gw1", Live: queries.Add(1) >= liveFrom, Problems: []cluster.Problem{refused}})
		}
	}))
	defer server.Close()
	addr := server.Listener.Addr().String()
	status := func(args ...string) error {
		cmd := statusCommand()
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		cmd.SetArgs(append(args, "--http", addr))
		return cmd.Execute()
	}
	if err := status("--live"); err == nil {
		t.Error("--live without --wait is ignored")
	}
	if err := checkLive(t.Context(), addr); err == nil || !strings.Contains(err.Error(), "gw1 has only its saved cluster state: API server: it refuses") {
		t.Errorf("with a saved view: %v", err)
	}
	if err := status("--wait=2m"); err != nil || queries.Load() >= liveFrom {
		t.Errorf("--wait alone ends after %d queries: %v", queries.Load(), err)
	}
	if err := status("--wait=2m", "--live"); err != nil || queries.Load() < liveFrom {
		t.Errorf("--live ends after %d queries: %v", queries.Load(), err)
	}
}
