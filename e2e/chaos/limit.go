package chaos

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"github.com/sallyport/sallyport/e2e/lab"
)

// capped is a pod of the worker, and its route, which allows cappedAt connections.
const (
	capped   = "capped"
	cappedAt = 3
)

// reachLimit opens connections until one above the limit is rejected, and then closes all. So whichever gateway holds the
// VIP now must lift the last turn's restriction, and impose a new one.
func (w *world) reachLimit(ctx context.Context) error {
	var open []net.Conn
	defer func() {
		for _, c := range open {
			_ = c.Close()
		}
	}()
	return w.await(ctx, backWithin, func() error {
		c, err := w.Dial(capped, netip.AddrPortFrom(lab.PartnerAddr, lab.TCPPort), probeTimeout)
		if err == nil {
			open = append(open, c)
		} else if errors.Is(err, syscall.ECONNREFUSED) && len(open) >= cappedAt {
			return nil
		}
		return errors.Join(fmt.Errorf("a pod with a limit of %d connections has %d", cappedAt, len(open)), err)
	})
}
