package holderapi

import (
	"context"
	"errors"
	"net/http"
	"net/netip"
	"net/url"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// An agent reports a new pod's addresses directly to the VIP's holder, because the kubelet publishes them only after the pod's
// containers have started. The holder still needs the Pod object from the API server, and finds it by its UID.

const (
	podsPath = "/pods"
	// arrivalTimeout is how long a report waits for the Pod object to appear in the holder's cluster state.
	arrivalTimeout = 2 * time.Second
)

// ReportPod tells the holder the addresses of a new pod of this node, and returns once the holder allows its traffic.
func (c *Client) ReportPod(ctx context.Context, pod cluster.Arrival) error {
	query := url.Values{"uid": {pod.UID}}
	for _, addr := range pod.Addrs {
		query.Add("address", addr.String())
	}
	response, err := c.do(ctx, http.MethodPut, c.base+podsPath+"?"+query.Encode(), http.Header{})
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusNoContent {
		return responseError(response)
	}
	return nil
}

var errBadReport = errors.New("give the pod's uid, and at most one address of each family")

func (s *Server) handleNewPod(w http.ResponseWriter, r *http.Request, from netip.Addr) {
	pod := cluster.Arrival{UID: r.URL.Query().Get("uid")}
	for _, text := range r.URL.Query()["address"] {
		addr, _ := netip.ParseAddr(text) // Valid rejects the zero Addr
		pod.Addrs = append(pod.Addrs, addr)
	}
	if !pod.Valid() {
		http.Error(w, errBadReport.Error(), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithTimeout(r.Context(), arrivalTimeout)
	defer cancel()
	if err := s.OnNewPod(ctx, from, pod); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}
