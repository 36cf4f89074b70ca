package server

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

type outsideAddrs map[string]netip.AddrPort

func (o outsideAddrs) OutsideGateway(name string) (netip.AddrPort, bool) {
	return o[name], o[name].IsValid()
}

func TestAnAgentForwardsOnlyQueriesToItsOutsideGateways(t *testing.T) {
	const secret = "correct-horse-battery-staple"
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(secret), 0o600); err != nil {
		t.Fatal(err)
	}
	gateways := outsideAddrs{}
	for name, handler := range map[string]http.HandlerFunc{
		"good":   func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.URL, " ", r.Header.Get("Authorization")) },
		"stale":  func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusUnauthorized) },
		"broken": func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
	} {
		server := httptest.NewServer(handler)
		defer server.Close()
		gateways[name] = netip.MustParseAddrPort(server.Listener.Addr().String())
	}
	mux := http.NewServeMux()
	mux.Handle(OutsidePath("{name}", "/{path}"), guard(file).forward(gateways))
	for path, want := range map[string]string{
		OutsidePath("good", "/trace?pod=a"): "/trace?pod=a Bearer " + secret,
		OutsidePath("good", "/handover"):    "forwards only",
		OutsidePath("other", "/status"):     "forwards only",
		OutsidePath("stale", "/status"):     "rejects the agent's token",
		OutsidePath("broken", "/status"):    "the nodes may reach " + gateways["broken"].String(),
	} {
		got := httptest.NewRecorder()
		mux.ServeHTTP(got, httptest.NewRequest(http.MethodGet, path, nil))
		if !strings.Contains(got.Body.String(), want) {
			t.Errorf("%s: got %s, want %s", path, got.Body, want)
		}
	}
}
