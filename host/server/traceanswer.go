package server

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"

	"github.com/sallyport/sallyport/host/trace"
)

// TraceAnswer is the response to GET /trace. One of its two fields is set.
type TraceAnswer struct {
	Agent   *trace.Agent   `json:"agent,omitempty"`
	Gateway *trace.Gateway `json:"gateway,omitempty"`
}

// TracePath returns the URL path and query that ask an agent or a gateway what it would do with a packet. vip is the VIP to
// trace the packet through. If it is the zero Addr, the answering process picks the VIP.
func TracePath(q trace.Question, vip netip.Addr) string {
	to := fmt.Sprintf("%s/%s", netip.AddrPortFrom(q.Packet.Dst, q.Packet.Port), q.Packet.Protocol)
	path := fmt.Sprintf("/trace?namespace=%s&pod=%s&to=%s", q.Namespace, q.Pod, to)
	if q.From.IsValid() { // an inbound connection from an external client
		path = fmt.Sprintf("/trace?from=%s&to=%s", q.From, to)
	}
	if vip.IsValid() {
		path += "&vip=" + vip.String()
	}
	return path
}

// serveTrace serves GET /trace, by which `sallyport trace` asks what this host would do with a packet.
func serveTrace(p Program) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		query, err := url.ParseQuery(r.URL.RawQuery)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		q := trace.Question{Namespace: query.Get("namespace"), Pod: query.Get("pod")}
		if query.Has("from") {
			q.From, err = trace.Caller(query.Get("from"))
		}
		if err == nil {
			q.Packet, err = trace.Destination(query.Get("to"))
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return
		}
		vip, _ := netip.ParseAddr(query.Get("vip")) // if it is missing, p picks the VIP from its own cluster state
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(p.Trace(r.Context(), q, vip)) // fails only if the client went away
	}
}
