package holderapi

import (
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"
)

func TestAGatewaySpeaksOnlyForANodeThatCannotAsk(t *testing.T) {
	s := Server{CannotReach: func(node netip.Addr) bool { return node == netip.MustParseAddr("2001:db8::4") }}
	const sender = "192.0.2.1:4000"
	for node, want := range map[string]string{"2001:db8::4": "[2001:db8::4]:0", "192.0.2.4": sender, "no address": sender, "": sender} {
		r := httptest.NewRequest(http.MethodGet, path, nil)
		r.RemoteAddr = sender
		r.Header.Set(nodeHeader, node)
		s.relayed(func(_ http.ResponseWriter, r *http.Request) {
			if r.RemoteAddr != want {
				t.Errorf("a request for %q counts for %s, want %s", node, r.RemoteAddr, want)
			}
		})(nil, r)
	}
}
