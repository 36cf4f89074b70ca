package holderapi

import (
	"context"
	"net/netip"
	"sync"
	"time"

	"github.com/sallyport/sallyport/host/dnscache"
)

// The holder of a route's first VIP resolves the hostnames for all of the route's VIPs (its pool). While that VIP has no
// holder, the holder of another VIP of the pool does so: the stand-in. The gateways decide which one, and only that one
// serves the first VIP's DNS cache.

const (
	// failuresOfAMove is how many polls in a row may fail before the client looks for a stand-in. That many fail in a normal move
	// of the VIP.
	failuresOfAMove = 2
	// standInTimeout limits the search for a stand-in, during which the VIP's own holder is not asked.
	standInTimeout = 2 * time.Second
)

// ForVIP makes the client poll the DNS cache of vip, instead of that of the VIP that it connects to.
func (c *Client) ForVIP(vip netip.Addr) *Client {
	c.cachePath = path + "/" + vip.String()
	return c
}

// Next waits for a cache that differs from the last one. It returns nil if none came within the server's poll timeout.
func (c *Client) Next(ctx context.Context) (*dnscache.Cache, error) {
	if other := c.standIn.Load(); other != nil {
		if cache, err := other.poll(ctx); err == nil {
			return cache, nil
		}
		c.dismissStandIn()
		c.etag = "" // the caller has the stand-in's cache, so drop the ETag and fetch the holder's whole cache
	}
	cache, err := c.poll(ctx)
	if err == nil {
		c.failures = 0
		return cache, nil
	}
	if c.failures++; c.failures > failuresOfAMove && c.StandIns != nil {
		if cache := c.findStandIn(ctx); cache != nil {
			return cache, nil
		}
	}
	return nil, err
}

// findStandIn asks the holders of the pool's other VIPs at once, and returns the cache of the one that answers, or nil.
func (c *Client) findStandIn(ctx context.Context) (found *dnscache.Cache) {
	ctx, cancel := context.WithTimeout(ctx, standInTimeout)
	defer cancel()
	var all sync.WaitGroup
	for _, other := range c.StandIns() {
		all.Go(func() {
			if cache, _ := other.poll(ctx); cache != nil && c.standIn.CompareAndSwap(nil, other) {
				found = cache
				cancel()
				return
			}
			other.Close()
		})
	}
	all.Wait()
	return found
}

func (c *Client) dismissStandIn() {
	if other := c.standIn.Swap(nil); other != nil {
		other.Close()
	}
}
