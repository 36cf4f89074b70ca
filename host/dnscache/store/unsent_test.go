package store

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
)

// oneAnswer gives every name the address partner, or the error.
type oneAnswer struct {
	err     error
	lookups atomic.Int32
}

func (r *oneAnswer) Resolve(context.Context, string, dnscache.Family) (dnscache.Answer, error) {
	if r.lookups.Add(1); r.err != nil {
		return dnscache.Answer{}, r.err
	}
	return dnscache.Answer{Addrs: []netip.Addr{partner}}, nil
}

func resolveFor(t *testing.T, s *Store, r Resolver, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	s.ResolveUnsent(ctx, r)
}

// rules returns the addresses that the node steers for a hostname, and the hostnames for which it blocks pods.
func rules(s *Store, host string) string {
	return fmt.Sprint(s.BeginApply()[vip][host], s.Missing().Awaited)
}

func TestAHostnameWithoutAHolderHasTheSameRulesAtAnyAgeOfTheAgent(t *testing.T) {
	for name, c := range map[string]struct {
		host string
		err  error
		want string
	}{
		"an answer":  {host, nil, "[203.0.113.5] []"},
		"NXDOMAIN":   {host, dnscache.NoAddress(other, host), "[] []"},
		"no answer":  {host, errors.New("timeout"), "[] [api.partner.example]"},
		"a wildcard": {"*.partner.example", errors.New("timeout"), "[] []"},
	} {
		for _, atStart := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				file, routes := filepath.Join(t.TempDir(), "names.json"), []cluster.Route{route(vip, c.host)}
				s := open(t, file)
				if atStart {
					s.Await(routes)
				}
				s.SetRoutes(routes)
				s.Changed()
				resolveFor(t, s, &oneAnswer{err: c.err}, 3*time.Second)
				if got := rules(s, c.host); got != c.want {
					t.Errorf("%s, at the start %t: %s, want %s", name, atStart, got, c.want)
				}
				if len(s.Steered(vip, c.host).Current(dnscache.BothFamilies)) > 0 {
					t.Errorf("%s: pods would get an address that no holder has found", name)
				}

				s = open(t, file)
				s.Routes = routes
				s.Await(routes)
				s.SetRoutes(routes)
				restarted := rules(s, c.host)
				resolveFor(t, s, &oneAnswer{err: errors.New("timeout")}, 2*ownRefresh)
				if later := rules(s, c.host); restarted != c.want || later != c.want {
					t.Errorf("%s, after a restart: %s, and without DNS %s, want %s", name, restarted, later, c.want)
				}
			})
		}
	}
}

func TestAHoldersResultReplacesTheAgentsOwn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, resolver := open(t, filepath.Join(t.TempDir(), "names.json")), &oneAnswer{}
		routes := []cluster.Route{route(vip, host)}
		s.SetRoutes(routes)
		resolveFor(t, s, resolver, 3*time.Second)
		s.SetRoutes(nil)
		s.Changed()
		if s.SetRoutes(routes); rules(s, host) != "[203.0.113.5] []" {
			t.Errorf("after the route's return: %s", rules(s, host))
		}
		found(s, vip, partner.Next())
		s.holderCaches[vip] = s.caches[vip].Clone()
		s.endWaits(vip, s.holderCaches[vip])
		resolveFor(t, s, resolver, 2*ownRefresh)
		if got := rules(s, host); got != "[203.0.113.6] []" || resolver.lookups.Load() != 1 {
			t.Errorf("%s after %d lookups", got, resolver.lookups.Load())
		}
		if got := fmt.Sprint(s.Missing().Evicted); got != "map[api.partner.example:[203.0.113.5]]" {
			t.Errorf("a pod may have cached the address that only the agent has found, but the node rejects %s", got)
		}
	})
}
