package charts_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// move is a handover from the gateway a to b at movedAt. In a drain, a then stops, and returns at another address.
type move struct {
	drain    bool
	interval int    // of the scrapes, in seconds
	offsets  [4]int // of the scrapes of a, b, c, and a at its new address
}

const (
	movedAt, drainLasts, moveEnds = 300, 120, 900 // seconds
	sampleStep                    = 5
)

var movedGateways = []string{"a", "b", "c", "new-a"}

// metrics returns what a gateway exports at a time, or nil if it does not run. Each gateway's sample next to the move has the
// worst values that a healthy move can cause.
func (m move) metrics(gateway string, at int) map[string]int {
	stopped, back := m.drain && at >= movedAt, at >= movedAt+drainLasts
	if (gateway == "a" && stopped) || (gateway == "new-a" && (!stopped || !back)) {
		return nil
	}
	holder := map[bool]string{false: "a", true: "b"}[at >= movedAt]
	all := map[string]int{
		`vip_held{vip="v"`: 0, `vip_holder{vip="v",holder="` + holder + `"`: 1, `vip_replicas{vip="v"`: 3, `vip_voters{vip="v"`: 3,
		`view_live{job="j"`: 1, `route_pods{route="r",namespace="n"`: 1, `route_ready{route="r"`: 1,
	}
	justBefore := at >= movedAt-m.interval && at < movedAt
	if gateway == holder {
		all[`vip_held{vip="v"`] = 1
		all[`replication_lag_seconds{vip="v",standby="c"`] = map[bool]int{true: 2}[justBefore]
		if (stopped && !back) || (m.drain && justBefore) { // another gateway was drained just before
			all[`vip_voters{vip="v"`] = 2
		}
	}
	if gateway == "new-a" && at < movedAt+drainLasts+m.interval {
		all[`view_live{job="j"`] = 0
	}
	return all
}

// series returns the samples in promtool's notation. Prometheus marks a series stale at the scrape that lacks it, but only 2.1
// intervals after the last scrape if service discovery has dropped the target.
func (m move) series() (all []map[string]string) {
	for i, gateway := range movedGateways {
		values := map[string][]string{}
		set := func(name string, at int, value string) {
			if values[name] == nil {
				values[name] = strings.Fields(strings.Repeat("_ ", (moveEnds+3*m.interval)/sampleStep))
			}
			values[name][at/sampleStep] = value
		}
		var previous map[string]int
		for at := m.offsets[i]; at < moveEnds; at += m.interval {
			current := m.metrics(gateway, at)
			for name := range previous {
				if current == nil {
					set(name, at+m.interval*11/10+sampleStep, "stale")
				} else {
					set(name, at, "stale")
				}
			}
			for name, value := range current {
				set(name, at, fmt.Sprint(value))
			}
			previous = current
		}
		for name, samples := range values {
			all = append(all, map[string]string{"series": fmt.Sprintf("sallyport_%s,instance=%q}", name, gateway), "values": strings.Join(samples, " ")})
		}
	}
	return all
}

func TestNoAlertFiresInADrainOrAHandover(t *testing.T) {
	var tests []any
	for _, interval := range []int{15, 30, 60} {
		early, late := 0, interval-sampleStep
		for _, offsets := range [][4]int{{early, late, late, early}, {late, early, early, late}} {
			for _, drain := range []bool{false, true} {
				m := move{drain, interval, offsets}
				tests = append(tests, map[string]any{
					"name": fmt.Sprintf("%+v", m), "interval": fmt.Sprint(sampleStep, "s"), "input_series": m.series(),
					"promql_expr_test": []any{map[string]string{"expr": `max_over_time(ALERTS{alertstate="firing"}[10m])`, "eval_time": "14m"}},
				})
			}
		}
	}
	rules, err := filepath.Abs(alertsFile)
	if err != nil {
		t.Fatal(err)
	}
	text, err := yaml.Marshal(map[string]any{"rule_files": []string{rules}, "evaluation_interval": "15s", "tests": tests})
	file := filepath.Join(t.TempDir(), "moves.yaml")
	if err == nil {
		err = os.WriteFile(file, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	promtool(t, "test", "rules", file)
}
