// Package alerts records a lab's metrics, and replays them against the chart's alert rules with promtool. The replay
// continues after the recording's end, so that a test need not wait for a rule's ten minutes.
package alerts

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const (
	step = 5 * time.Second
	// afterwards is longer than any rule waits. Meanwhile gauges keep their values, and counters their lowest rates of the last trend steps.
	afterwards = 12 * time.Minute
	trend      = 3
)

// Recorder scrapes every program that a lab has ever started.
type Recorder struct {
	lab   *lab.Lab
	began time.Time

	mu      sync.Mutex
	scrapes []map[string]float64 // by series
}

// Record scrapes until the context ends.
func Record(ctx context.Context, l *lab.Lab) *Recorder {
	r := &Recorder{lab: l, began: time.Now()}
	go reconcile.Every(ctx, step, r.scrape)
	return r
}

func (r *Recorder) scrape(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, step)
	defer cancel()
	samples := map[string]float64{}
	for j := 1; j <= r.lab.Options.Nodes; j++ {
		for _, role := range []lab.Role{lab.Gateway, lab.Agent} {
			target := fmt.Sprintf(`{job="sallyport",instance="%s-%d"`, role, j)
			code, body, err := r.lab.Get(ctx, role, j, "/metrics")
			if err != nil || code != http.StatusOK {
				continue
			}
			for line := range strings.Lines(string(body)) {
				space := strings.LastIndexByte(line, ' ')
				if !strings.HasPrefix(line, "sallyport_") {
					continue
				}
				name, labels, has := strings.Cut(line[:space], "{")
				series := name + target + map[bool]string{true: "," + labels, false: "}"}[has]
				if samples[series], _ = strconv.ParseFloat(strings.TrimSpace(line[space:]), 64); strings.HasSuffix(name, "_timestamp_seconds") {
					samples[series] -= float64(r.began.Unix()) // promtool's clock begins at zero
				}
			}
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.scrapes = append(r.scrapes, samples)
}

// Forget drops the samples so far, and with them the alerts that they would fire.
func (r *Recorder) Forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, samples := range r.scrapes {
		clear(samples)
	}
}

var (
	isCounter = regexp.MustCompile(`^\w+_(total|bucket|count|sum)\{`)
	isAlert   = regexp.MustCompile(`\{[^{}]*alertname=[^{}]*\}`)
)

// values returns a series in promtool's notation.
func values(scrapes []map[string]float64, series string) string {
	var all []string
	for _, samples := range scrapes {
		if v, has := samples[series]; has {
			all = append(all, strconv.FormatFloat(v, 'f', -1, 64))
		} else {
			all = append(all, "stale")
		}
	}
	last, has := scrapes[len(scrapes)-1][series]
	if !has {
		return strings.Join(all, " ")
	}
	rate := 0.0
	if n := len(scrapes); n > trend && isCounter.MatchString(series) {
		rate = last
		for i := n - trend; i < n; i++ { // one event is no rate
			rate = max(0, min(rate, scrapes[i][series]-scrapes[i-1][series]))
		}
	}
	return fmt.Sprintf("%s %f+%fx%d", strings.Join(all, " "), last, rate, afterwards/step)
}

// Fired returns the labels of each alert of the rule file that fires at any time. It first scrapes once more.
func (r *Recorder) Fired(ctx context.Context, rules string) ([]string, error) {
	r.scrape(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	scrapes := r.scrapes
	first := slices.IndexFunc(scrapes, func(samples map[string]float64) bool { return len(samples) > 0 })
	if first < 0 {
		return nil, errors.New("no program has served its metrics")
	}
	var input []any
	seen := map[string]bool{}
	for _, samples := range scrapes {
		for series := range samples {
			if !seen[series] {
				seen[series] = true
				input = append(input, map[string]string{"series": series, "values": values(scrapes, series)})
			}
		}
	}
	end := time.Duration(len(scrapes))*step + afterwards
	span := end - time.Duration(first)*step - 2*step
	rules, err := filepath.Abs(rules)
	// With "absent", a rule also fires for the time before the first scrape. That alert ends with it.
	query := map[string]any{"expr": fmt.Sprintf(`count_over_time(ALERTS{alertstate="firing"}[%.0fs])`, span.Seconds()), "eval_time": fmt.Sprintf("%.0fs", end.Seconds())}
	test, invalid := json.Marshal(map[string]any{"rule_files": []string{rules}, "evaluation_interval": "15s", "tests": []any{
		map[string]any{"interval": step.String(), "input_series": input, "promql_expr_test": []any{query}},
	}})
	file := filepath.Join(r.lab.Options.Dir, "alerts.json")
	if err := errors.Join(err, invalid, os.WriteFile(file, test, 0o600)); err != nil {
		return nil, err
	}
	said, err := exec.CommandContext(ctx, "promtool", "test", "rules", file).CombinedOutput()
	if _, got, differs := strings.Cut(string(said), "got: "); differs { // the test expects none
		return isAlert.FindAllString(got, -1), nil
	} else if err != nil {
		return nil, fmt.Errorf("replay the metrics with promtool (Debian's package prometheus): %w: %.500s", err, said)
	}
	return nil, nil
}
