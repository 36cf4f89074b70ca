package cloud

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/vip"
)

// anchorsEvery is how often a gateway checks that it still has its anchors.
const anchorsEvery = time.Second

// watchAnchors notices an anchor that an expired DHCP lease or other software has removed. The cloud's API still says
// that it delivers here, so the mover cannot notice.
func (a *Announcer) watchAnchors(ctx context.Context) {
	if !slices.ContainsFunc(a.env.VIPs, func(v vip.VIP) bool { return v.Anchor.IsValid() }) {
		return
	}
	for tick := time.Tick(anchorsEvery); ; {
		select {
		case <-ctx.Done():
			return
		case <-tick:
		}
		seen, err := a.env.Host.Interfaces()
		if err != nil {
			continue // an anchor is only lost if the kernel says so
		}
		for _, v := range a.env.VIPs {
			if lost := v.Anchor.IsValid() && !hasAnchor(v, seen); a.states[v.Addr].anchorLost.Swap(lost) != lost {
				a.env.Changed()
			}
		}
	}
}

func hasAnchor(v vip.VIP, seen []vip.Interface) bool {
	return slices.ContainsFunc(seen, func(i vip.Interface) bool {
		return i.Name == v.Uplink && slices.ContainsFunc(i.Prefixes, func(p netip.Prefix) bool { return p.Addr() == v.Anchor })
	})
}

// anchorFault returns why the VIP's anchor is unusable, or "".
func (a *Announcer) anchorFault(v vip.VIP) string {
	if !a.states[v.Addr].anchorLost.Load() {
		return ""
	}
	return fmt.Sprintf("%s no longer has the anchor %s", v.Uplink, v.Anchor)
}

func (a *Announcer) anchorProblems() (problems []cluster.Problem) {
	for _, v := range a.env.VIPs {
		if fault := a.anchorFault(v); fault != "" {
			problems = append(problems, cluster.Problem{
				Object: cluster.KindVIP.Named(v.Addr.String()), Reason: cluster.Misconfigured,
				Message: fault + ", so this gateway is not eligible to hold it: add the address again, or restart the gateway if the anchor has changed",
			})
		}
	}
	return problems
}
