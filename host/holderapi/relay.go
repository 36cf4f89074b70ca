package holderapi

import (
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
)

// A node can lack the address family of the VIP whose holder resolves a route's hostnames. Its agent then asks the holder of
// the route's VIP of the other family (see standin.go), which proxies the requests to the first holder.

// nodeHeader carries the address of the node whose request a gateway proxies.
const nodeHeader = "Sallyport-Node"

// serveOrRelay handles a request for the DNS cache of a VIP other than the server's own. It proxies the request if
// Server.Relay returns a client.
func (s *Server) serveOrRelay(w http.ResponseWriter, r *http.Request, from netip.Addr) {
	vip, _ := netip.ParseAddr(r.PathValue("vip")) // ServesCache refuses the zero Addr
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

// relayed treats a proxied request as coming from the node in nodeHeader. It trusts the header only for a node that cannot
// reach this server itself, so no client can impersonate any other node.
func (s *Server) relayed(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if node, err := netip.ParseAddr(r.Header.Get(nodeHeader)); err == nil && s.CannotReach != nil && s.CannotReach(node) {
			r = r.Clone(r.Context())
			r.RemoteAddr = netip.AddrPortFrom(node, 0).String()
		}
		next(w, r)
	}
}
