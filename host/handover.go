package host

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/netip"
)

// Handover is the result of a requested hand-over.
type Handover struct {
	VIP  netip.Addr `json:"vip"`
	From string     `json:"from"`
	To   string     `json:"to"`
	// Milliseconds is how long packets waited, from the old holder's last packet to the new holder's first.
	Milliseconds float64 `json:"milliseconds"`
	// Uneven is true if the VIPs are now spread unevenly, and the gateways will move one to correct that.
	Uneven bool `json:"uneven,omitempty"`
}

// handoverProgram is a Program that can hand over VIPs.
type handoverProgram interface {
	HandOver(ctx context.Context, vip netip.Addr, to string) (Handover, error)
}

// HandoverHeader must be set in each POST request. A browser sends such a header to another site only after a CORS
// preflight, which this server does not grant.
const HandoverHeader = "Sallyport-Handover"

// serveHandover serves POST /handover?vip=ADDR&to=NAME.
func serveHandover(p handoverProgram) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := r.ParseForm(); err != nil { // with a malformed "to" ignored, any gateway could become the successor
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		vip, err := netip.ParseAddr(r.FormValue("vip"))
		if err != nil {
			http.Error(w, fmt.Sprintf("--vip %q: give the address to hand over, such as 192.0.2.10", r.FormValue("vip")), http.StatusBadRequest)
			return
		}
		done, err := p.HandOver(r.Context(), vip, r.FormValue("to"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(done) // the client went away
	}
}

// local reports whether the connection comes from this host: from loopback, or from the very address that it goes to,
// which no other host can have.
func local(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	at, ok := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if err != nil || !ok {
		return false
	}
	to, err := netip.ParseAddrPort(at.String())
	return err == nil && (from.Addr().Unmap().IsLoopback() || from.Addr().Unmap() == to.Addr().Unmap())
}
