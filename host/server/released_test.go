package server

import (
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/e2e/released"
)

// Dashboards and alerts ask for a metric by its name, and for its labels.
func TestReleasedMetricsAreThere(t *testing.T) {
	descs := make(chan *prometheus.Desc, 100)
	NewMetrics().Describe(descs)
	statusCollector{}.Describe(descs)
	close(descs)
	said := regexp.MustCompile(`fqName: "([^"]+)".*variableLabels: \{(.*?)\}`)
	var lines []string
	for d := range descs {
		m := said.FindStringSubmatch(d.String())
		lines = append(lines, m[1])
		for label := range strings.SplitSeq(m[2], ",") {
			if label != "" {
				lines = append(lines, m[1]+" by "+label)
			}
		}
	}
	released.Keeps(t, "metrics", lines)
}
