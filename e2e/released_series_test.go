package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// The lists in e2e/released/ have the names of metrics and of JSON fields. Label values and the keys of maps appear only
// in a running program, so this test asks the last release's own.
func TestReleasedSeriesAndKeysAreThere(t *testing.T) {
	t.Parallel()
	w, z := hosts(t, lab.Options{IPv4Only: true, GatewayNodes: []int{1}, GatewayArgs: []string{"--timing", "wan"}}, byHost)
	z.Set(theHost, partner.String())
	w.begin()
	roles := []lab.Role{lab.Gateway, lab.Agent}
	for _, role := range roles {
		w.exchange(role, 1, lastRelease(t))
	}
	w.holder()
	before := map[lab.Role][]string{}
	for _, role := range roles {
		before[role] = w.seriesAndKeys(role)
		if !strings.Contains(fmt.Sprint(before[role]), "sallyport_dropped_packets_total{reason=") {
			t.Fatalf("the released %s lacks a series that it must have: %q", role, before[role])
		}
	}
	for _, role := range roles {
		w.exchange(role, 1, binary)
	}
	w.holder()
	for role, all := range before {
		today := w.seriesAndKeys(role)
		for _, name := range all {
			if !slices.Contains(today, name) && !retiredSeries.MatchString(name) {
				t.Errorf("the released %s has %s, and today's does not", role, name)
			}
		}
	}
}

var (
	labelled = regexp.MustCompile(`(?m)^(sallyport_\w+)\{(.*)\} `)
	// passing matches the series whose labels tell the program's version or what has just happened.
	passing = regexp.MustCompile(`^sallyport_(build_info|problems|.*failover.*)$`)
	// retiredSeries matches what an upgrade step in the changelog has removed.
	retiredSeries = regexp.MustCompile(`asked_by_tcp`)
)

// seriesAndKeys returns the series with labels of the program on the first node, and the keys of its status' maps of
// reasons.
func (w *world) seriesAndKeys(role lab.Role) (all []string) {
	w.t.Helper()
	get := func(path string) []byte {
		code, body, err := w.Get(w.t.Context(), role, 1, path)
		if err != nil || code != http.StatusOK {
			w.t.Fatalf("GET %s of the %s: %d, %v", path, role, code, err)
		}
		return body
	}
	for _, m := range labelled.FindAllStringSubmatch(string(get("/metrics")), -1) {
		if !passing.MatchString(m[1]) {
			all = append(all, strings.TrimSpace(m[0]))
		}
	}
	var status struct{ Dropped map[string]any }
	w.must(json.Unmarshal(get("/status"), &status))
	for reason := range status.Dropped {
		all = append(all, fmt.Sprintf("dropped.%s in /status", reason))
	}
	return all
}
