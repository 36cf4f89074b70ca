// Package hetzner assigns a Floating IP of Hetzner Cloud to this server.
package hetzner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/hetznercloud/hcloud-go/v2/hcloud"

	"github.com/sallyport/sallyport/vip"
)

// perPage is the largest page that the API returns.
const perPage = 50

// Mover checks or changes the assignment of one Floating IP (the VIP), for one run of sallyport-cloud, the program that a
// gateway starts to check or move a VIP. Its methods work on the server and the address as the Lookups have read them.
type Mover struct {
	api     *hcloud.Client
	vip     vip.VIP
	name    string // of the server
	server  hcloud.Server
	address hcloud.FloatingIP
}

// Open returns the mover for the server of the given name.
func Open(v vip.VIP, server string) (*Mover, error) {
	token := os.Getenv("HCLOUD_TOKEN")
	if token == "" {
		return nil, errors.New("HCLOUD_TOKEN is not set: set it to an API token of the project with read and write permission")
	}
	// An anchor is a private address that a cloud maps to the VIP by NAT. The error tells the gateway not to hold the VIP.
	if v.Anchor.IsValid() {
		return nil, vip.Unsafef("%s has the anchor %s, but Hetzner routes a Floating IP without NAT: remove anchor= from the VIP",
			v.Addr, v.Anchor)
	}
	m := &Mover{vip: v, name: server, api: hcloud.NewClient(
		hcloud.WithToken(token), hcloud.WithEndpoint(cmp.Or(os.Getenv("HCLOUD_ENDPOINT"), hcloud.Endpoint)), hcloud.WithApplication("sallyport", ""),
		hcloud.WithRetryOpts(hcloud.RetryOpts{MaxRetries: 0}), // the gateway decides when to retry
	)}
	return m, nil
}

// Lookups returns the reads that must precede the other methods, in order.
func (m *Mover) Lookups() []func(context.Context) error {
	return []func(context.Context) error{m.findServer, m.findAddress}
}

// IDs returns pointers to the results of the lookups that Move needs. The caller saves them between runs, and sets them before
// the lookups, so that Move can succeed even if a lookup fails.
func (m *Mover) IDs() map[string]any {
	return map[string]any{"server": &m.server.ID, "address": &m.address.ID}
}

func (m *Mover) findServer(ctx context.Context) error {
	server, _, err := m.api.Server.GetByName(ctx, m.name)
	if err != nil {
		return explain("find the server "+m.name, err)
	}
	if server == nil {
		return fmt.Errorf("the project has no server named %s: give the server and the node the same name, or use the token of the server's project", m.name)
	}
	m.server = *server
	return nil
}

func (m *Mover) findAddress(ctx context.Context) error {
	all, err := m.api.FloatingIP.AllWithOpts(ctx, hcloud.FloatingIPListOpts{ListOpts: hcloud.ListOpts{PerPage: perPage}})
	if err != nil {
		return explain("list the Floating IPs", err)
	}
	addr := m.vip.Addr.AsSlice()
	i := slices.IndexFunc(all, func(f *hcloud.FloatingIP) bool {
		return f.IP.Equal(addr) || (f.Network != nil && f.Network.Contains(addr))
	})
	if i < 0 {
		return fmt.Errorf("the project has no Floating IP %s: correct the VIP, or use the token of the address's project", m.vip.Addr)
	}
	if m.address = *all[i]; m.address.Blocked {
		return fmt.Errorf("the Floating IP %s is blocked: contact Hetzner's support", m.vip.Addr)
	}
	return nil
}

// Here reports whether the Floating IP is assigned to this server.
func (m *Mover) Here() bool { return m.address.Server != nil && m.address.Server.ID == m.server.ID }

// Move starts the action that assigns the Floating IP to this server. It does not wait: a later check shows the result.
func (m *Mover) Move(ctx context.Context) error {
	action, _, err := m.api.FloatingIP.Assign(ctx, &m.address, &m.server)
	if err == nil && action != nil {
		err = action.Error()
	}
	return explain("assign the Floating IP", err)
}

// CheckPermission returns an error if Move would be denied. It checks the network zone and the server's Primary IP, and then
// the token. The API has no dry run and does not reveal a token's permissions, so the test of the token is an update that
// changes no field.
func (m *Mover) CheckPermission(ctx context.Context) error {
	if home, at := m.address.HomeLocation, m.server.Location; home != nil && at != nil && home.NetworkZone != at.NetworkZone {
		return fmt.Errorf("the Floating IP is in the network zone %s, and the server %s in %s: run the gateways in the address's zone",
			home.NetworkZone, m.server.Name, at.NetworkZone)
	}
	public := m.server.PublicNet
	lacksIPv4 := m.vip.Addr.Is4() && public.IPv4.IsUnspecified()
	lacksIPv6 := m.vip.Addr.Is6() && public.IPv6.IsUnspecified()
	if lacksIPv4 || lacksIPv6 {
		return fmt.Errorf("the server %s has no Primary IP of the type %s, which a Floating IP needs: assign one to the server",
			m.server.Name, m.address.Type)
	}
	_, _, err := m.api.FloatingIP.Update(ctx, &m.address, hcloud.FloatingIPUpdateOpts{})
	if hcloud.IsError(err, hcloud.ErrorCodeLocked, hcloud.ErrorCodeConflict) { // the token was accepted
		return nil
	}
	return explain("test the token's write permission", err)
}

// CheckFirewall returns an error if the server has firewalls, and none of their rules could allow a partner's packets for a
// connection that began on another gateway. Hetzner's firewall is stateful, and has no state for such a connection after a
// failover.
func (m *Mover) CheckFirewall(ctx context.Context) error {
	applied := m.server.PublicNet.Firewalls
	if len(applied) == 0 {
		return nil
	}
	all, err := m.api.Firewall.AllWithOpts(ctx, hcloud.FirewallListOpts{ListOpts: hcloud.ListOpts{PerPage: perPage}})
	if err != nil {
		return explain("list the firewalls", err)
	}
	var names, sources []string
	for _, f := range all {
		if !slices.ContainsFunc(applied, func(s *hcloud.ServerFirewallStatus) bool { return s.Firewall.ID == f.ID }) {
			continue
		}
		for _, r := range f.Rules {
			sources = append(sources, sourcesAtSNATPorts(r)...)
		}
		names = append(names, f.Name)
	}
	firewalls := fmt.Sprintf("the firewalls of the server %s (%s)", m.server.Name, strings.Join(names, ", "))
	return vip.CheckSources(m.vip.Addr, firewalls, sources)
}

// sourcesAtSNATPorts returns the CIDRs that a rule allows to reach all TCP ports that SNAT may choose.
func sourcesAtSNATPorts(r hcloud.FirewallRule) (cidrs []string) {
	if r.Direction != hcloud.FirewallRuleDirectionIn || r.Protocol != hcloud.FirewallRuleProtocolTCP {
		return nil
	}
	first, last := 1, 65535
	if r.Port != nil && *r.Port != "any" {
		from, to, _ := strings.Cut(*r.Port, "-")
		first, _ = strconv.Atoi(from)
		last, _ = strconv.Atoi(to) // 0 for a single port
	}
	if !vip.CoversSourcePorts(first, last) {
		return nil
	}
	for _, source := range r.SourceIPs {
		cidrs = append(cidrs, source.String())
	}
	return cidrs
}

// explain adds the fix to the API's errors. It returns nil for nil.
func explain(doing string, err error) error {
	fix := ""
	switch {
	case err == nil:
		return nil
	case hcloud.IsError(err, hcloud.ErrorCodeUnauthorized):
		fix = ": set HCLOUD_TOKEN to a valid API token"
	case hcloud.IsError(err, hcloud.ErrorCodeForbidden, "token_readonly"):
		fix = ": set HCLOUD_TOKEN to a token with read and write permission"
	case hcloud.IsError(err, hcloud.ErrorCodeRateLimitExceeded):
		fix = ": all tokens of the project share the limit, so check its other API clients"
	case hcloud.IsError(err, hcloud.ErrorCodeLocked):
		fix = ": another action is running on the address or the server"
	}
	return vip.APIError{Err: fmt.Errorf("%s: %w%s", doing, err, fix)}
}
