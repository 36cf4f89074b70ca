package holderapi

import (
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
)

// The holder of a route's first VIP resolves the route's hostnames, and agents fetch the addresses from its DNS cache. A node
// cannot reach that holder if it lacks the VIP's address family. Suppose that a route has the VIPs 192.0.2.10 and 2001:db8::10.
// The agent of an IPv6-only node then asks the holder of 2001:db8::10 (see standin.go), which proxies the requests to the holder
// of 192.0.2.10.

// nodeHeader carries the address of the node whose request a gateway proxies.
const nodeHeader = "Sallyport-Node"

// serveOrRelay handles a request for the DNS cache of a VIP other than the server's own. from is the address of the node that
// asks. If that node cannot reach the VIP's holder, Server.Relay returns a client for the holder, and the request is proxied.
// Otherwise this server answers.
func (s *Server) serveOrRelay(w http.ResponseWriter, r *http.Request, from netip.Addr) {
	vip, _ := netip.ParseAddr(r.PathValue("vip")) // an invalid text gives the zero Addr, which s.serve rejects
	var holder *Client
	if s.Relay != nil {
		holder = s.Relay(vip, from)
	}
	if holder == nil {
		s.serve(w, r, from, vip)
		return
	}
	defer holder.Close()
	base, _ := url.Parse(holder.base) // NewClient has made it from an address
	proxy := httputil.ReverseProxy{
		Transport: holder.http.Transport, ErrorLog: slog.NewLogLogger(s.Log.Handler(), slog.LevelDebug),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(base)
			r.Out.Header.Set(nodeHeader, from.String())
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, "relay to the holder of "+vip.String()+": "+err.Error(), http.StatusBadGateway)
		},
	}
	proxy.ServeHTTP(w, r)
}

// relayed runs on the holder that receives a proxied request. It makes the request look as if it came from the node in
// nodeHeader. It trusts the header only if that node cannot reach this server itself, so no other node can be impersonated.
func (s *Server) relayed(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if node, err := netip.ParseAddr(r.Header.Get(nodeHeader)); err == nil && s.CannotReach != nil && s.CannotReach(node) {
			r = r.Clone(r.Context())
			r.RemoteAddr = netip.AddrPortFrom(node, 0).String()
		}
		next(w, r)
	}
}
