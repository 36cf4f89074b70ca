package gateway

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/internal/uplink"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// ErrRestart is the result of Run when the host has changed in a way that only a new process can follow. The gateway has
// handed its VIPs over.
var ErrRestart = errors.New("the host's addresses have changed, and the gateway must restart")

// restartSettle is how long such a change must last. It also limits how often the host is read.
const restartSettle = 500 * time.Millisecond

// watchPremises calls restart when a fact changes that conntrack entries, the fence or the election are built on.
func (r *Replica) watchPremises(ctx context.Context, restart func()) error {
	reader, err := layer2.Open() // claims must not wait for these listings
	if err != nil {
		return err
	}
	defer reader.Close()
	var watching sync.WaitGroup
	defer watching.Wait()
	watch := func(kinds layer2.Change, outdated func(*layer2.Host) (string, error)) {
		watching.Go(func() {
			if why := r.awaitLasting(ctx, kinds, func() (string, error) { return outdated(reader) }); why != "" {
				r.log.Warn("handing over the VIPs and restarting", "because", why)
				restart()
			}
		})
	}
	watch(layer2.Addresses, r.owner.OwnOutdated)
	watch(layer2.DefaultRoutes, r.owner.RoutersOutdated)
	if slices.ContainsFunc(r.configured, func(v vip.VIP) bool { return v.Cloud }) {
		watch(layer2.Addresses|layer2.DefaultRoutes|layer2.Links, r.anchorsOutdated)
	}
	return nil
}

// awaitLasting calls outdated after each change of these kinds, and returns the first reason that lasts for
// restartSettle. It returns "" when ctx is done.
func (r *Replica) awaitLasting(ctx context.Context, kinds layer2.Change, outdated func() (string, error)) string {
	changes := r.host.Changes(ctx, kinds)
	var before string
	for ctx.Err() == nil {
		why, err := outdated()
		switch {
		case err != nil:
			r.log.Warn("cannot read the host's interfaces", "error", err)
		case why == "":
			<-changes
		case why == before:
			return why
		}
		before = why
		select {
		case <-ctx.Done():
		case <-time.After(restartSettle):
		}
	}
	return ""
}

// anchorsOutdated returns why the gateway must restart, or "". An anchor or an uplink that is only missing is no reason:
// the gateway is not eligible for that VIP until it returns.
func (r *Replica) anchorsOutdated(h *layer2.Host) (string, error) {
	now := r.cfg
	now.VIPs = r.configured
	if err := now.resolveAnchors(h); err != nil {
		return "", err
	}
	for i, v := range now.VIPs {
		was := r.cfg.VIPs[i]
		if v.Anchor.IsValid() && (v.Anchor != was.Anchor || v.Uplink != was.Uplink) {
			return fmt.Sprintf("the anchor of %s is now %s on %s", v.Addr, v.Anchor, v.Uplink), nil
		}
		if !followsDefaultRoute(r.configured[i]) || v.Uplink == "" || v.Uplink == was.Uplink {
			continue
		}
		if _, _, works := uplink.Default(&netlink.Handle{}, v.Addr.Is6(), was.Uplink); !works || was.Uplink == "" {
			return fmt.Sprintf("the uplink of %s is now %s", v.Addr, v.Uplink), nil
		}
	}
	return "", nil
}

// followsDefaultRoute reports whether the VIP's uplink is that of the default route. A mover is told the interface.
func followsDefaultRoute(v vip.VIP) bool { return v.Cloud && v.Uplink == "" && v.AnchorRanges == nil }
