//go:build linux

package apply

import (
	"bytes"
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/inet"
)

func TestBothFamiliesHaveRulesBeforeTheTunnelDeviceExists(t *testing.T) {
	netns.Test(t)
	const setUp = "ip link add eth0 up type veth peer eth1; ip link set eth1 up; ip address add 192.0.2.1/24 dev eth0; ip address add 2001:db8::1/64 dev eth0 nodad"
	if _, err := netns.Own().Run("sh", "-ec", setUp); err != nil {
		t.Fatal(err)
	}
	var logged bytes.Buffer
	log := slog.New(slog.NewTextHandler(&logged, nil))
	cfg := tunnel.DefaultConfig()
	device, err := vxlan.New(cfg, log)
	if err != nil {
		t.Fatal(err)
	}
	defer device.Close()
	filter, err := OpenFilter(steer.TableName, cfg, 7966, log)
	if err != nil {
		t.Fatal(err)
	}
	want := func(end string) *Wanted {
		addr := netip.MustParseAddr(end)
		node := steer.Node{Tunnel: cfg, Family: inet.FamilyOf(addr)}
		return &Wanted{Tunnel: cfg.AgentPlan(addr, nil), Table: node.Table(), Node: &node}
	}
	c := Applier{Tunnel: device, Filter: filter}
	if err := c.Apply(t.Context(), Families{Four: want("192.0.2.1"), Six: want("2001:db8::1")}, nil).Errors.Err(); err != nil {
		t.Fatal(err)
	}
	if before, _, created := strings.Cut(logged.String(), "tunnel device created"); !created || strings.Count(before, "table="+steer.TableName) != 2 {
		t.Errorf("the log is:\n%s", &logged)
	}
}
