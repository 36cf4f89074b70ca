package main

import (
	"context"
	"errors"
	"fmt"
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
	// atTenTimes and atSameSize limit the ratio to the first column: with more nodes, and with as many. 0 is no limit.
	atTenTimes, atSameSize float64
}

var scaleFigures = []scaleFigure{
	{title: "gateway: CPU until ready, s", format: "%.2f", atTenTimes: mostGrowth, of: func(c *largeCluster) float64 { return c.startCPU[lab.Gateway] }},
	{title: "gateway: CPU under churn, % of one", format: "%.1f", atTenTimes: mostGrowth, atSameSize: 2,
		of: func(c *largeCluster) float64 { return 100 * c.churnCPU[lab.Gateway] }},
	{title: "gateway: peak memory, MB", format: "%.0f", below: 250, of: func(c *largeCluster) float64 { return c.peak[lab.Gateway] }},
	{title: "agent: CPU until ready, s", format: "%.2f", atTenTimes: mostGrowth, of: func(c *largeCluster) float64 { return c.startCPU[lab.Agent] }},
	// An agent sees little of this churn, so its figure is mostly periodic work. The section pairs puts all churn on one node.
	{title: "agent: CPU under churn, % of one", format: "%.1f", atTenTimes: mostGrowth,
		of: func(c *largeCluster) float64 { return 100 * c.churnCPU[lab.Agent] }},
	{title: "agent: peak memory, MB", format: "%.0f", below: 96, of: func(c *largeCluster) float64 { return c.peak[lab.Agent] }},
	{title: "gateways' applies for unselected pods", format: "%.0f", below: 1, of: func(c *largeCluster) float64 { return c.needlessApplies }},
	{title: "new pod's first answer, median, ms", format: "%.0f", atSameSize: 1.5, of: func(c *largeCluster) float64 { return 1e3 * c.newPods.median() }},
	{title: "new pod's first answer, slowest, ms", format: "%.0f", below: 1e3 * pluginWait.Seconds(), of: func(c *largeCluster) float64 { return 1e3 * c.newPods.quantile(1) }},
	{title: "elections under churn", format: "%.0f", below: 1, of: func(c *largeCluster) float64 { return c.elections }},
	{title: "longest stall of the machine, ms", format: "%.0f", of: func(c *largeCluster) float64 { return 1e3 * c.stalls.longest().Seconds() }},
	{title: "status writes per second", format: "%.1f", of: func(c *largeCluster) float64 { return c.statusWrites }},
}

// clusterShape is a column of the table.
type clusterShape struct {
	name, title         string
	nodes               int
	connections, shared int // the pods of all routes also use the shared destinations
}

var clusterShapes = []clusterShape{
	{name: "500", title: "500 nodes", nodes: 500},
	{name: "5000", title: "5,000 nodes", nodes: 5000},
	{name: "connections", title: "500, with 100,000 connections", nodes: 500, connections: 100_000},
	{name: "shared", title: "500, with 200 shared destinations", nodes: 500, shared: 200},
}

// scale fails if a figure misses its limit.
func (b *bench) scale(ctx context.Context) (string, error) {
	var columns []*largeCluster
	rows := [][]string{{fmt.Sprintf("%d pods on each node", bigapi.PodsPerNode)}}
	for _, shape := range clusterShapes {
		if !b.wants(shape.name) {
			continue
		}
		c, err := b.measureCluster(ctx, shape)
		if err != nil {
			return "", fmt.Errorf("%s: %w", shape.title, err)
		}
		columns = append(columns, c)
		rows[0] = append(rows[0], shape.title)
	}
	if len(columns) == 0 {
		return "", errors.New("--only: give 500, 5000, connections or shared")
	}
	var missed []error
	for _, f := range scaleFigures {
		row := []string{f.title}
		for _, c := range columns {
			row = append(row, fmt.Sprintf(f.format, f.of(c)))
			if f.below > 0 && f.of(c) >= f.below {
				missed = append(missed, fmt.Errorf("%s, %s: %s, want less than %g", c.title, f.title, row[len(row)-1], f.below))
			}
			most := f.atSameSize
			if c.nodes > columns[0].nodes {
				most = f.atTenTimes
			}
			if growth := f.of(c) / f.of(columns[0]); columns[0].clusterShape == clusterShapes[0] && most > 0 && growth > most {
				missed = append(missed, fmt.Errorf("%s, %s: grows %.1f times, want at most %g", c.title, f.title, growth, most))
			}
		}
		rows = append(rows, row)
	}
	if len(missed) > 0 {
		return "", fmt.Errorf("%w\n%s", errors.Join(missed...), table(rows))
	}
	return table(rows), nil
}
