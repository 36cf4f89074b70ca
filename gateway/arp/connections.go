package arp

import (
	"net/netip"
	"sync"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/vip"
)

// connections finds the VIPs that have open connections in conntrack. duplicateDetector announces such a VIP without first
// probing whether another host has its address. A VIP that no EgressRoute uses can have connections, because a connection keeps
// its VIP when its route gets another.
type connections struct {
	zone uint16 // the gateway's conntrack zone

	mu      sync.Mutex
	dumped  time.Time           // when the last dump began
	sources map[netip.Addr]bool // the addresses that open connections are SNATed to
}

// exist reports whether the VIP, or its block of further egress IPs, has a connection. Callers that wait at the same time share
// one dump.
func (c *connections) exist(v vip.VIP) bool {
	asked := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.dumped.Before(asked) {
		priority.Ordinary(c.dump) // at normal thread priority, so that a long dump does not delay the election
	}
	for source := range c.sources {
		if source == v.Addr || v.Block.Contains(source) {
			return true
		}
	}
	return false
}

// dump reads the connections' VIPs from conntrack. It ignores a failure: the VIP then seems unused, and the caller needlessly
// probes whether another host has its address.
func (c *connections) dump() {
	c.dumped = time.Now()
	c.sources = map[netip.Addr]bool{}
	_, _ = conntrack.Filter{Zone: c.zone}.Dump(func(e *conntrack.Entry) bool {
		if e.Status&conntrack.SeenReply != 0 && !e.Over() {
			c.sources[e.VIP()] = true
		}
		return false // Dump need not collect the entry
	})
}
