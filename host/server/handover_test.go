package server

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"testing"
)

// A successor that cannot be read must not become any successor.
func TestAHandOverThatCannotBeReadIsRefused(t *testing.T) {
	r := httptest.NewRequest(http.MethodPost, "/handover?vip=192.0.2.10&to=gw%", nil)
	r.Header.Set(HandoverHeader, "1")
	w := httptest.NewRecorder()
	serveHandover(nil)(w, r)
	if w.Code != http.StatusBadRequest {
		t.Errorf("%d %s", w.Code, w.Body)
	}
}

// What changes something is for programs on this host: a page that a browser shows there must not do it,
// under whatever name it came.
func TestWhoMayChangeSomething(t *testing.T) {
	own, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	ok := http.HandlerFunc(func(http.ResponseWriter, *http.Request) {})
	for _, c := range []struct {
		what, from, host string
		header           [2]string
		change, read     int
	}{
		{"a program on this host", "127.0.0.1:5", "127.0.0.1:9871", [2]string{}, 200, 200},
		{"by localhost", "127.0.0.1:5", "localhost:9871", [2]string{}, 200, 200},
		{"by the host's own name", "192.0.2.1:5", own + ":9871", [2]string{}, 200, 200},
		{"a page whose name was rebound", "127.0.0.1:5", "evil.example:9871", [2]string{"Origin", "http://evil.example:9871"}, 403, 403},
		{"a page by address", "127.0.0.1:5", "127.0.0.1:9871", [2]string{"Origin", "http://127.0.0.1:9871"}, 403, 200},
		{"a page of this site", "127.0.0.1:5", "localhost:9871", [2]string{"Sec-Fetch-Site", "same-origin"}, 403, 200},
		{"without the header", "127.0.0.1:5", "127.0.0.1:9871", [2]string{HandoverHeader, ""}, 403, 200},
		{"by a proxy", "127.0.0.1:5", "127.0.0.1:9871", [2]string{"X-Forwarded-For", "198.51.100.7"}, 403, 200},
		{"from elsewhere", "198.51.100.7:5", "192.0.2.1:9871", [2]string{}, 403, 200},
		{"from elsewhere by a name", "198.51.100.7:5", "gw.example:9871", [2]string{}, 403, 200},
	} {
		for kind, h := range map[string]http.Handler{"change": localProgramOnly(ok), "read": refuseRebinding(ok)} {
			r := httptest.NewRequest(http.MethodPost, "/", nil)
			r.RemoteAddr, r.Host = c.from, c.host
			r = r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, net.Addr(&net.TCPAddr{IP: net.ParseIP("192.0.2.1"), Port: 9871})))
			r.Header.Set(HandoverHeader, "1")
			if c.header[0] != "" {
				r.Header.Set(c.header[0], c.header[1])
			}
			w := httptest.NewRecorder()
			h.ServeHTTP(w, r)
			if want := map[string]int{"change": c.change, "read": c.read}[kind]; w.Code != want {
				t.Errorf("%s: %s gives %d %s, want %d", c.what, kind, w.Code, w.Body, want)
			}
		}
	}
}
