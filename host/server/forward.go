package server

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"time"
)

// The API server cannot forward a port to a gateway outside the cluster. The CLI sends its request to an agent instead, which
// forwards it with its own token.

// forwardingProgram is the agent, which knows the HTTP address of each gateway outside the cluster.
type forwardingProgram interface {
	OutsideGateway(name string) (netip.AddrPort, bool)
}

// OutsidePath returns the path at which an agent serves a path of an outside gateway.
func OutsidePath(name, path string) string { return "/outside/" + name + path }

// forwardedPaths are the paths that an agent forwards. All of them are read-only.
var forwardedPaths = []string{"status", "doctor", "trace", "readyz"}

// forwardDialTimeout is below the CLI's own timeout, so that the CLI can print the cause.
const forwardDialTimeout = 2 * time.Second

// forward returns the handler for OutsidePath. g supplies the agent's token.
func (g guard) forward(p forwardingProgram) http.HandlerFunc {
	transport := &http.Transport{DialContext: (&net.Dialer{Timeout: forwardDialTimeout}).DialContext, DisableKeepAlives: true}
	return func(w http.ResponseWriter, r *http.Request) {
		addr, known := p.OutsideGateway(r.PathValue("name"))
		if !known || !slices.Contains(forwardedPaths, r.PathValue("path")) {
			http.Error(w, "an agent forwards only status, doctor, trace and readyz, and only to its --outside-gateways",
				http.StatusNotFound)
			return
		}
		request := &http.Request{
			Header: http.Header{},
			URL:    &url.URL{Scheme: "http", Host: addr.String(), Path: "/" + r.PathValue("path"), RawQuery: r.URL.RawQuery},
		}
		if token, err := g.token(); err == nil { // TokenProblems reports a bad file
			request.Header.Set("Authorization", "Bearer "+token)
		}
		response, err := transport.RoundTrip(request.WithContext(r.Context()))
		if err != nil {
			why := fmt.Sprintf("%v: check that the gateway runs, and that the nodes may reach %s", err, addr)
			http.Error(w, why, http.StatusBadGateway)
			return
		}
		defer response.Body.Close()
		if response.StatusCode == http.StatusUnauthorized {
			http.Error(w, addr.String()+" rejects the agent's token: copy the token of --http-token-file to that host",
				http.StatusBadGateway)
			return
		}
		w.Header().Set("Content-Type", "text/plain; charset=utf-8") // a browser must not run another host's text as this host's page
		w.WriteHeader(response.StatusCode)
		_, _ = io.Copy(w, response.Body) // after an error, the client sees a truncated answer
	}
}
