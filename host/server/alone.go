package server

import (
	"encoding/json"
	"net/http"

	"github.com/sallyport/sallyport/host/status"
)

// aloneProgram is a gateway that can be told to hold the VIPs without a quorum. `sallyport alone` does that for the last
// surviving gateway. Unless confirmed is true, RunAlone only checks that this is possible.
type aloneProgram interface {
	RunAlone(confirmed bool) (status.Alone, error)
}

// serveAlone serves POST /alone?confirm=true.
func serveAlone(p aloneProgram) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		answer, err := p.RunAlone(r.FormValue("confirm") == "true")
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(answer) // fails only if the client went away
	}
}
