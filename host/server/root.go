package server

import (
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"os"

	"github.com/sallyport/sallyport/internal/portowner"
)

// rootOnly serves only the clients on this host whose socket belongs to root, or to the daemon's own user. A port forward of
// Kubernetes counts as root's, because the container runtime makes the connection.
func rootOnly(next http.Handler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		switch uid, err := clientUID(r); {
		case err != nil:
			http.Error(w, fmt.Sprintf("only root may request a change, and the client's user is unknown: %v", err), http.StatusForbidden)
		case uid != 0 && uid != os.Geteuid():
			why := fmt.Sprintf("only root may request a change, not user %d: use sudo, or kubectl sallyport", uid)
			http.Error(w, why, http.StatusForbidden)
		default:
			next.ServeHTTP(w, r)
		}
	}
}

func clientUID(r *http.Request) (int, error) {
	client, err := netip.ParseAddrPort(r.RemoteAddr)
	server, isTCP := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if err != nil || !isTCP {
		return 0, fmt.Errorf("the connection from %q is not TCP", r.RemoteAddr)
	}
	return portowner.ClientUID(client, server.AddrPort())
}
