package vxlan

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

// TestStrictFiltersAreSeen through the kernel's own answer.
func TestStrictFiltersAreSeen(t *testing.T) {
	host(t)
	cfg := tunnel.DefaultConfig()
	a := applier(t, cfg)
	apply(t, a, up(t, cfg, vipA))
	shell(t, `ip link add eth7 type veth peer name peer7
ip addr add 198.51.100.1/24 dev eth7; ip link set eth7 up; ip link set peer7 up
ip route add 203.0.113.0/24 dev eth7; sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eth0.rp_filter=0`)
	node, partner := netip.MustParseAddr("192.0.2.2"), netip.MustParseAddr("203.0.113.9")
	slots, err := cfg.Marks.Slots([]netip.Addr{vipA})
	if err != nil {
		t.Fatal(err)
	}
	mark := cfg.Marks.Value(slots[vipA])
	for _, c := range []struct {
		set           string
		node, partner bool
	}{
		{"all.rp_filter=0", false, false},
		{"all.rp_filter=1", false, true},
		{"all.src_valid_mark=1", true, true},
		{"eth0.rp_filter=2", false, false}, // the cure
	} {
		shell(t, "sysctl -qw net.ipv4.conf."+c.set)
		gotNode, err1 := a.RPFilterDrops("eth0", node, vipA, mark)
		gotPartner, err2 := a.RPFilterDrops("eth0", partner, vipA, cfg.Marks.Value(cfg.Marks.ReplySlot()))
		if err1 != nil || err2 != nil || gotNode != c.node || gotPartner != c.partner {
			t.Errorf("after %s the node's packets are refused %t, want %t; the partner's %t, want %t; %v %v", c.set, gotNode, c.node, gotPartner, c.partner, err1, err2)
		}
	}
}

func TestForwardingOfSingleInterfacesIsNoOutage(t *testing.T) {
	host(t)
	cfg := tunnel.DefaultConfig()
	a := applier(t, cfg)
	apply(t, a, up(t, cfg, vipA))
	shell(t, "sysctl -qw net.ipv4.ip_forward=1")
	for i, set := range []string{"ip_forward=0", "conf.sally0.forwarding=1", "conf.eth0.forwarding=1"} {
		shell(t, "sysctl -qw net.ipv4."+set)
		if outages := cluster.OutagesOf(a.Check()); (len(outages) == 0) != (i == 2) {
			t.Errorf("after %s, the outages are %v", set, outages)
		}
	}
}
