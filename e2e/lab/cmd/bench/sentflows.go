package main

import (
	"context"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
)

// sendFlows makes the real pod begin UDP flows. Cloned conntrack entries have seen no packet, so they never reach the fast path's
// maps, and would hide every cost that grows with those.
func (w *world) sendFlows(ctx context.Context, count int) error {
	const firstPort, ports = 10_000, 50_000 // none of the partner's
	ns, err := w.Namespace(pod(1))
	if err != nil || count == 0 {
		return err
	}
	var c *net.UDPConn
	if err := ns.Do(func() (err error) {
		c, err = net.ListenUDP("udp4", nil)
		return err
	}); err != nil {
		return err
	}
	defer c.Close()
	for range 2 { // the first round makes the maps grow, which empties them
		for i := range min(count, ports) {
			if _, err := c.WriteToUDPAddrPort([]byte("flow"), netip.AddrPortFrom(w.partner(), uint16(firstPort+i))); err != nil {
				return err
			}
		}
		if err := wait(ctx, 5*time.Second); err != nil {
			return err
		}
	}
	// The flows stay in the maps. Their conntrack entries must make room for the clones.
	return (&crowd{w: w}).inside(1, func() error {
		_, err := conntrack.Forget(conntrack.Mark{}, func(e *conntrack.Entry) bool { return e.Original.Protocol == unix.IPPROTO_UDP })
		return err
	})
}
