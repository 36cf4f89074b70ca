package server

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"

	"github.com/sallyport/sallyport/host/status"
)

// handoverProgram is a Program (the process that this server belongs to) that can hand over VIPs, that is, a gateway.
type handoverProgram interface {
	HandOver(ctx context.Context, vip netip.Addr, to string) (status.Handover, error)
}

// HandoverHeader must be set in each POST request, so that a web page cannot forge one. A browser sends such a header to
// another site only after a CORS preflight, which this server does not grant.
const HandoverHeader = "Sallyport-Handover"

// serveHandover serves POST /handover?vip=ADDR&to=NAME.
func serveHandover(p handoverProgram) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		// FormValue would silently treat a malformed "to" as empty, and the VIP would then go to any gateway.
		if err := r.ParseForm(); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		vip, err := netip.ParseAddr(r.FormValue("vip"))
		if err != nil {
			why := fmt.Sprintf("--vip %q: give the address to hand over, such as 192.0.2.10", r.FormValue("vip"))
			http.Error(w, why, http.StatusBadRequest)
			return
		}
		result, err := p.HandOver(r.Context(), vip, r.FormValue("to"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(result) // fails only if the client went away
	}
}

// local reports whether the connection comes from this host: from loopback, or from the very address that it goes to,
// which no other host can have.
func local(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	localAddr, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if err != nil || !ok {
		return false
	}
	to, err := netip.ParseAddrPort(localAddr.String())
	return err == nil && (from.Addr().Unmap().IsLoopback() || from.Addr().Unmap() == to.Addr().Unmap())
}
