package holderapi

import (
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/netip"
	"net/url"
)

// A node can lack the address family of the VIP whose holder resolves a route's names. Its agent then looks for a
// stand-in, and the holder of the route's VIP of the other family relays its requests.

// nodeHeader has the address of the node for which a gateway asks.
const nodeHeader = "Sallyport-Node"

// serveOrRelay answers a request for the names of another VIP than the endpoint's.
func (s *Server) serveOrRelay(w http.ResponseWriter, r *http.Request, from netip.Addr) {
	vip, _ := netip.ParseAddr(r.PathValue("vip")) // HasNames refuses the zero Addr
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

// relayed takes a relayed request for the node's own. No client can speak for a node that could ask by itself.
func (s *Server) relayed(next http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if node, err := netip.ParseAddr(r.Header.Get(nodeHeader)); err == nil && s.Unreached != nil && s.Unreached(node) {
			r = r.Clone(r.Context())
			r.RemoteAddr = netip.AddrPortFrom(node, 0).String()
		}
		next(w, r)
	}
}
