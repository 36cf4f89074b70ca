//go:build linux

package main

import (
	"net/http"
	"net/netip"
	"slices"
	"testing"

	"github.com/hetznercloud/hcloud-go/v2/hcloud/schema"

	"github.com/sallyport/sallyport/e2e/cloudapi"
)

var floating, floating6 = netip.MustParseAddr("198.51.100.10"), netip.MustParseAddr("2001:db8:100::10")

func hetznerHost(t *testing.T, url, node string) host {
	return host{t, []string{"HCLOUD_ENDPOINT=" + url, "HCLOUD_TOKEN=\ufeff" + cloudapi.HetznerToken + " \r\n", "VIP=" + floating.String(), "VIP_NODE=" + node}}
}

func TestHetznerMovesAFloatingIP(t *testing.T) {
	api := cloudapi.NewHetzner(floating, floating6)
	url := serve(t, api)
	n1, n2 := hetznerHost(t, url, "n1"), hetznerHost(t, url, "n2")
	n1.expect("hetzner check", 3, "")
	n1.expect("hetzner move", 0, "")
	n1.expect("hetzner check", 3, "") // the action is still running
	n2.expect("hetzner move", 1, "another action is running")
	n1.with("VIP="+floating6.String()).expect("hetzner move", 1, "another action is running")
	api.Finish()
	n1.expect("hetzner check", 0, "")
	n1.expect("hetzner move", 0, "")
	n2.with("VIP_NODE=other").expect("hetzner --server n2 move", 0, "")
	n1.with("VIP="+floating6.String()).expect("hetzner move", 0, "")
	api.Finish()
	n1.expect("hetzner check", 3, "")
	n2.expect("hetzner check", 0, "")
	n1.with("VIP="+floating6.String()).expect("hetzner check", 0, "")
	if want := []string{
		"PUT 198.51.100.10 {}", `POST 198.51.100.10 {"server":1}`, `POST 198.51.100.10 {"server":2}`, `POST 2001:db8:100::/64 {"server":1}`, "PUT 198.51.100.10 {}",
	}; !slices.Equal(api.Writes, want) {
		t.Errorf("writes %q, want %q", api.Writes, want)
	}
}

func TestHetznerSaysWhatToChange(t *testing.T) {
	firewall := func(port, source string) func(*cloudapi.Hetzner) {
		return func(h *cloudapi.Hetzner) {
			rule := func(port, source string) []schema.FirewallRule {
				return []schema.FirewallRule{{Direction: "in", Protocol: "tcp", Port: &port, SourceIPs: []string{source}}}
			}
			h.Firewalls = []schema.Firewall{{ID: 1, Name: "of-others", Rules: rule("any", "0.0.0.0/0")}, {ID: 2, Name: "nodes", Rules: rule(port, source)}}
			h.Servers[0].PublicNet.Firewalls = []schema.ServerFirewall{{ID: 2, Status: "applied"}}
		}
	}
	const strands = "(nodes) would drop partners' packets after a failover"
	for name, c := range map[string]struct {
		change        func(*cloudapi.Hetzner)
		variable, run string
		status        int
		says          string
		requests      int // at most; the SDK must not retry
	}{
		"wrong token":       {nil, "HCLOUD_TOKEN=made-up-and-wrong", "check", 1, "a valid API token", 1},
		"read-only token":   {nil, "HCLOUD_TOKEN=" + cloudapi.HetznerReadOnly, "check", 1, "read and write permission", 4},
		"unknown server":    {nil, "VIP_NODE=n9", "move", 1, "no server named n9", 1},
		"unknown address":   {nil, "VIP=198.51.100.99", "move", 1, "no Floating IP 198.51.100.99", 3},
		"anchor":            {nil, "VIP_SOURCE=10.0.0.9", "move", 78, "remove anchor=", 0},
		"rate limit":        {func(h *cloudapi.Hetzner) { h.Remaining = 2 }, "", "move", 1, "share the limit", 3},
		"outage":            {func(h *cloudapi.Hetzner) { h.Outage = http.StatusBadGateway }, "", "check", 1, "502", 1},
		"failed action":     {func(h *cloudapi.Hetzner) { h.FailAction = true }, "", "move", 1, "action_failed", 4},
		"blocked":           {func(h *cloudapi.Hetzner) { h.Addresses[60].Blocked = true }, "", "check", 1, "is blocked", 3},
		"other zone":        {func(h *cloudapi.Hetzner) { h.Servers[0].Location.NetworkZone = "us-east" }, "", "check", 1, "in the address's zone", 3},
		"private server":    {func(h *cloudapi.Hetzner) { h.Servers[0].PublicNet.IPv4.IP = "" }, "", "check", 1, "no Primary IP of the type ipv4", 3},
		"only SSH":          {firewall("22", "0.0.0.0/0"), "", "check", 1, strands, 5},
		"only nodes":        {firewall("any", "10.0.0.0/8"), "", "check", 1, strands, 5},
		"only pods":         {firewall("any", "100.64.0.0/10"), "", "check", 1, strands, 5},
		"only IPv6":         {firewall("any", "::/0"), "", "check", 1, strands, 5},
		"partners":          {firewall("1024-65535", "203.0.113.0/24"), "", "check", 3, "", 5},
		"firewall accepted": {firewall("22", "0.0.0.0/0"), "", "--skip-firewall-check check", 3, "", 4},
		"firewall at move":  {firewall("22", "0.0.0.0/0"), "", "move", 0, "", 4},
	} {
		t.Run(name, func(t *testing.T) {
			api := cloudapi.NewHetzner(floating)
			if c.change != nil {
				c.change(api)
			}
			before := api.Remaining
			hetznerHost(t, serve(t, api), "n1").with(c.variable).expect("hetzner "+c.run, c.status, c.says)
			if before-api.Remaining > c.requests {
				t.Errorf("%d requests, want %d", before-api.Remaining, c.requests)
			}
		})
	}
}
