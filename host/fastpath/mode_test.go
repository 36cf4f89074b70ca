package fastpath

import (
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
)

func TestNoModeTakesTheFastPathBesideCilium(t *testing.T) {
	netns.Test(t)
	if err := On.CheckHost(); err != nil {
		t.Errorf("without Cilium: %v", err)
	}
	if err := netlink.LinkAdd(&netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: tunnel.CiliumHost}, PeerName: "cilium_net"}); err != nil {
		t.Fatal(err)
	}
	for _, mode := range []Mode{Auto, On} {
		if err := mode.CheckHost(); err == nil || !strings.Contains(err.Error(), "Cilium") {
			t.Errorf("--fast-path=%s: %v", mode, err)
		}
	}
}
