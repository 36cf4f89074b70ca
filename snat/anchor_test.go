package snat

import (
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/model"
)

func TestAnAnchorStandsForItsVIPOnThePartnersSide(t *testing.T) {
	vip, anchor := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("10.0.255.7")
	policyRoutes, err := tunnel.DefaultConfig().PolicyRoutes([]tunnel.Remote{{VIP: vip, Inside: vip}})
	if err != nil {
		t.Fatal(err)
	}
	policyRoutes[0].Anchor = anchor
	cfg := Config{Tunnel: tunnel.DefaultConfig(), Zone: 7, NodePorts: nf.Ports{First: 30000, Last: 32767}}
	cfg.Crowded = []Crowded{{VIP: vip, To: Destination{Addr: netip.MustParseAddr("203.0.113.5"), Port: 443, Protocol: 6}, Percent: 50}}
	plan := calledBack()
	table := Table(cfg, inet.IPv4, plan, policyRoutes)
	if err := table.Validate(); err != nil {
		t.Error(err)
	}
	golden(t, "testdata/anchor.txt", model.Listing(table))
	if plan.Callbacks[0].VIP != vip || cfg.Crowded[0].VIP != vip {
		t.Error("the caller's plan was changed")
	}
}
