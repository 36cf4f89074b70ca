package chaos

import (
	"context"
	"errors"
	"time"

	"github.com/sallyport/sallyport/e2e/alerts"
	"github.com/sallyport/sallyport/e2e/lab"
)

// routeFollows is the delay of the router's routes on a routed site.
const routeFollows = 300 * time.Millisecond

// siteRun is a run on a site that the seed draws.
type siteRun struct {
	*run
	site    Site
	traffic *traffic
	alerts  *alerts.Recorder // in healthy runs, and in those with outages
}

// buildSite builds the site's lab, pods and routes. It starts no program.
func buildSite(o Options, site Site) (*siteRun, error) {
	began := time.Now()
	if o.SecondRouter {
		o.Lab.SecondRouter = site.inFamilies(siteVIPs[0])
		site.TenantNet = true
	}
	l, err := lab.Up(site.labOptions(o.Lab))
	if err != nil {
		return nil, err
	}
	r := &siteRun{
		run:     &run{Options: o, world: &world{Lab: l, failingMovers: map[int]bool{}}, began: began},
		site:    site,
		traffic: &traffic{Lab: l, site: site, pool: siteVIPs, zone: lab.NewZone(), kept: map[flowKey]keptFlow{}},
	}
	if err := errors.Join(site.populate(l), r.world.labelGateways(), r.traffic.zone.Serve(l, lab.NodeName(workerNode), site.nameserver(l.Options))); err != nil {
		return nil, errors.Join(err, r.close())
	}
	if site.Network == Routed {
		l.FollowHolder(routeFollows)
	}
	return r, nil
}

func (r *siteRun) close() error {
	r.traffic.zone.Close()
	r.traffic.stop()
	return r.world.Close()
}

func (r *siteRun) ready(ctx context.Context, role lab.Role, j int) func() error {
	return func() error { return r.world.Ready(ctx, role, j) }
}

func (r *run) allReady(ctx context.Context) func() error {
	return func() (err error) {
		for _, p := range r.world.running() {
			err = errors.Join(err, r.world.Ready(ctx, p.Role, p.Node))
		}
		return err
	}
}

func (w *world) restartAgents() error {
	for _, j := range w.ClusterNodes() {
		if err := errors.Join(w.end(lab.Agent, j), w.starter(lab.Agent, j)()); err != nil {
			return err
		}
	}
	return nil
}
