package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/sallyport/sallyport/e2e/bigapi"
	"github.com/sallyport/sallyport/e2e/lab"
)

const (
	// pluginWait is how long the CNI plugin holds a new pod.
	pluginWait = 900 * time.Millisecond
	// mostGrowth is how many times the CPU time a cluster of ten times the size may take.
	mostGrowth = 12
)

// scaleFigure is a row of the table.
type scaleFigure struct {
	title, format string
	of            func(*largeCluster) float64
	below         float64 // 0: no limit
	cpu           bool    // mostGrowth applies
}

var scaleFigures = []scaleFigure{
	{title: "gateway: CPU until ready, s", format: "%.2f", cpu: true, of: func(c *largeCluster) float64 { return c.startCPU[lab.Gateway] }},
	{title: "gateway: CPU under churn, % of one", format: "%.1f", cpu: true, of: func(c *largeCluster) float64 { return 100 * c.churnCPU[lab.Gateway] }},
	{title: "gateway: peak memory, MB", format: "%.0f", below: 250, of: func(c *largeCluster) float64 { return c.peak[lab.Gateway] }},
	{title: "agent: CPU until ready, s", format: "%.2f", cpu: true, of: func(c *largeCluster) float64 { return c.startCPU[lab.Agent] }},
	{title: "agent: CPU under churn, % of one", format: "%.1f", cpu: true, of: func(c *largeCluster) float64 { return 100 * c.churnCPU[lab.Agent] }},
	{title: "agent: peak memory, MB", format: "%.0f", below: 96, of: func(c *largeCluster) float64 { return c.peak[lab.Agent] }},
	{title: "gateways' applies for unselected pods", format: "%.0f", below: 1, of: func(c *largeCluster) float64 { return c.needlessApplies }},
	{title: "new pod's first answer, median, ms", format: "%.0f", of: func(c *largeCluster) float64 { return 1e3 * c.newPods.median() }},
	{title: "new pod's first answer, slowest, ms", format: "%.0f", below: 1e3 * pluginWait.Seconds(), of: func(c *largeCluster) float64 { return 1e3 * c.newPods.quantile(1) }},
	{title: "elections under churn", format: "%.0f", below: 1, of: func(c *largeCluster) float64 { return c.elections }},
	{title: "longest stall of the machine, ms", format: "%.0f", of: func(c *largeCluster) float64 { return 1e3 * c.stalls.longest().Seconds() }},
	{title: "status writes per second", format: "%.1f", of: func(c *largeCluster) float64 { return c.statusWrites }},
}

// scale fails if a figure misses its limit. Its variants are the numbers of nodes.
func (b *bench) scale(ctx context.Context) (string, error) {
	var sizes []*largeCluster
	rows := [][]string{{"nodes / pods"}}
	for _, nodes := range []int{500, 5000} {
		if !b.wants(strconv.Itoa(nodes)) {
			continue
		}
		c, err := b.measureCluster(ctx, nodes)
		if err != nil {
			return "", fmt.Errorf("%d nodes: %w", nodes, err)
		}
		sizes = append(sizes, c)
		rows[0] = append(rows[0], fmt.Sprintf("%d / %d", nodes, nodes*bigapi.PodsPerNode))
	}
	if len(sizes) == 0 {
		return "", errors.New("--only: give 500 or 5000")
	}
	var missed []error
	for _, f := range scaleFigures {
		row := []string{f.title}
		for _, c := range sizes {
			row = append(row, fmt.Sprintf(f.format, f.of(c)))
			if f.below > 0 && f.of(c) >= f.below {
				missed = append(missed, fmt.Errorf("%s: %s, want less than %g", f.title, row[len(row)-1], f.below))
			}
		}
		if growth := f.of(sizes[len(sizes)-1]) / f.of(sizes[0]); f.cpu && growth > mostGrowth {
			missed = append(missed, fmt.Errorf("%s: grows %.1f times, want at most %d", f.title, growth, mostGrowth))
		}
		rows = append(rows, row)
	}
	if len(missed) > 0 {
		return "", fmt.Errorf("%w\n%s", errors.Join(missed...), table(rows))
	}
	return table(rows), nil
}
