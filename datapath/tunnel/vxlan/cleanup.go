package vxlan

import (
	"context"
	"errors"
	"log/slog"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// Cleanup removes all of Sallyport's ip rules, routes and tunnel devices from the network namespace it is called in, whatever
// version or configuration made them.
func Cleanup(ctx context.Context, log *slog.Logger) (err error) {
	c, err := dial()
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Close()) }()

	// Remove the rules before the routes that they lead to. An error in one step must not stop the others.
	var errs []error
	errs = append(errs, c.removeAll(ctx, func() (reqs []request, err error) {
		rules, err := c.rules(unix.AF_UNSPEC)
		for _, r := range rules {
			log.Info("found a Sallyport ip rule", "rule", ruleString(r.Rule))
			reqs = append(reqs, deleteRule(r))
		}
		return reqs, err
	}))
	for _, family := range []uint8{unix.AF_INET, unix.AF_INET6} {
		errs = append(errs, c.removeAll(ctx, func() (reqs []request, err error) {
			routes, err := c.routes(family, 0, tunnel.Protocol, 0) // Sallyport's routes, in all tables
			for i := range routes {
				reqs = append(reqs, deleteRoute(&routes[i]))
			}
			if len(reqs) > 0 {
				log.Info("found Sallyport routes", "count", len(reqs))
			}
			return reqs, err
		}))
	}
	links, err := c.links()
	errs = append(errs, err)
	for _, l := range links {
		if isTunnelDevice(l) {
			errs = append(errs, c.change(ctx, []request{deleteLink(l)}))
			log.Info("tunnel device removed", "device", l.name)
		}
	}
	return errors.Join(errs...)
}

// Rules lists Sallyport's ip rules in the network namespace it is called in, whatever version or configuration made them.
func Rules() (all []tunnel.Rule, err error) {
	c, err := dial()
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, c.Close()) }()
	rules, err := c.rules(unix.AF_UNSPEC)
	for _, r := range rules {
		all = append(all, r.Rule)
	}
	return all, err
}

// removeAll sends the removals that list returns until there are none. One round may not be enough, because the kernel removes
// the first rule or route that matches a request, which may be another of the listed ones.
func (c *conn) removeAll(ctx context.Context, list func() ([]request, error)) error {
	for range maxRounds {
		reqs, err := list()
		if err != nil || len(reqs) == 0 {
			return err
		}
		if err := c.change(ctx, reqs); err != nil {
			return err
		}
	}
	return errors.New("removed routes or rules keep coming back: is a sallyport process still running on this host?")
}
