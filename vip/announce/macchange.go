package announce

import (
	"bytes"
	"context"
	"slices"

	"github.com/sallyport/sallyport/vip/layer2"
)

// FollowMACChanges restarts the ARP or NDP announcements of a VIP that this host holds (has claimed) when its interface gets
// another MAC: a bond or a bridge takes the MAC of another port, or somebody sets it. It also follows an interface that is
// recreated. It returns when ctx is done.
func (a *Announcer) FollowMACChanges(ctx context.Context) error {
	for range a.host.Changes(ctx, layer2.Links) {
		a.announceNewMACs()
	}
	return nil
}

func (a *Announcer) announceNewMACs() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, c := range a.claims {
		interfaceAddrs, err := a.host.InterfaceAddrs(c.vip)
		if err != nil {
			continue // a missing interface is reported elsewhere
		}
		// The interface may have been recreated or have a new MAC, so make sure that ARP or NDP requests on it are answered.
		for _, e := range interfaceAddrs {
			if err := a.startAnswering(e); err != nil {
				a.log.Warn("cannot answer ARP or NDP for the VIP", "vip", c.vip.Addr, "error", err)
			}
		}
		sameMAC := func(a, b layer2.InterfaceAddr) bool { return bytes.Equal(a.MAC, b.MAC) }
		if slices.EqualFunc(interfaceAddrs, c.interfaceAddrs, sameMAC) {
			continue
		}
		a.log.Info("the MAC address of the VIP's interface changed, announcing the VIP again",
			"vip", c.vip.Addr, "interface", c.vip.Interface)
		a.stopAnnouncing(c.vip)
		a.startAnnouncing(c.vip, interfaceAddrs)
	}
}
