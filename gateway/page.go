package gateway

import (
	"context"
	"net"
	"net/http"
	"strconv"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/gateway/statuspage"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/priority"
)

// Page returns the handlers of the status page and of the event stream that keeps it current.
func (r *Gateway) Page() (document, events http.HandlerFunc) {
	return r.page.Document, r.page.Events
}

// pageView returns what the page shows. It runs at ordinary priority, so that it delays no packet or heartbeat.
func (r *Gateway) pageView(ctx context.Context) (v statuspage.View) {
	priority.Ordinary(func() {
		snap, _ := r.view.Snapshot()
		nodes := make([]string, 0, len(snap.Nodes))
		for _, n := range snap.Nodes {
			if !n.Outside { // Outside marks a gateway's host outside the cluster
				nodes = append(nodes, n.Name)
			}
		}
		s := r.Status(ctx)
		// Only a gateway in Kubernetes has a Reporter.
		if r.cfg.Reporter != nil {
			s.Problems = forHelm(s.Problems)
			s.Notes = forHelm(s.Notes)
		}
		v = statuspage.BuildView(s, statuspage.Site{
			Periods: r.owner.Periods, Pauses: r.owner.Pauses(), Nodes: nodes, Gateways: r.owner.Gateways(),
			Routes: r.currentPlan().Routes, Port: r.cfg.pagePort(),
		})
	})
	return v
}

// pagePort returns the port at which other hosts can open the page, or 0 if they cannot. They need an address other than
// loopback, and a token to present.
func (c Config) pagePort() uint16 {
	host, port, _ := net.SplitHostPort(c.HTTP)
	number, _ := strconv.ParseUint(port, 10, 16)
	if c.TokenFile == "" || host == "localhost" || net.ParseIP(host).IsLoopback() {
		return 0
	}
	return uint16(number)
}

// forHelm rewords the problems for a Helm installation, whose users set the chart's values and not flags.
func forHelm(problems []cluster.Problem) (reworded []cluster.Problem) {
	for _, p := range problems {
		p.Field = status.ForHelm(p.Field)
		p.Message = status.ForHelm(p.Message)
		reworded = append(reworded, p)
	}
	return reworded
}
