package aws

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/sallyport/sallyport/vip"
)

// Mover checks or changes the association of one Elastic IP. A gateway runs a helper program (--mover) to have the cloud
// deliver a VIP to its host, and each run of that program uses one Mover. The Mover associates the Elastic IP with the anchor:
// this host's private address that AWS maps the Elastic IP to. It knows the cloud's state only as its Lookups have read it.
type Mover struct {
	api     *api
	vip     vip.VIP
	mac     net.HardwareAddr
	eni     networkInterface
	address address
}

// address is an Elastic IP.
type address struct {
	Allocation string `xml:"allocationId"`
	Interface  string `xml:"networkInterfaceId"`
	Private    string `xml:"privateIpAddress"`
}

// Open checks the VIP, and gets credentials.
func Open(ctx context.Context, v vip.VIP) (*Mover, error) {
	if !v.Addr.Is4() {
		return nil, fmt.Errorf("%s is an IPv6 address, and Elastic IPs are IPv4 only: remove it from the VIPs", v.Addr)
	}
	if !v.Anchor.IsValid() {
		return nil, fmt.Errorf("%s has no anchor, and AWS maps an Elastic IP to a private address: add anchor=CIDR to the VIP", v.Addr)
	}
	link, err := net.InterfaceByName(v.Uplink)
	if err != nil {
		return nil, fmt.Errorf("VIP_INTERFACE %s: %w", v.Uplink, err)
	}
	m := &Mover{vip: v, mac: link.HardwareAddr}
	if m.api, err = openAPI(ctx); err != nil {
		return nil, err
	}
	return m, nil
}

// Lookups returns the read-only API calls that must precede the other methods, in order. They return a vip.UnsafeError if the
// anchor's packets could reach the internet with another source address than the Elastic IP.
func (m *Mover) Lookups() []func(context.Context) error {
	return []func(context.Context) error{m.findInterface, m.checkRoutes, m.findAddress}
}

// IDs returns pointers to the resource IDs that the lookups find. The caller saves them between runs, and sets them before the
// lookups, so that Move can succeed even if a lookup fails.
func (m *Mover) IDs() map[string]any {
	return map[string]any{"interface": &m.eni.ID, "subnet": &m.eni.Subnet, "vpc": &m.eni.VPC, "allocation": &m.address.Allocation}
}

// findInterface finds the network interface (ENI) that has the anchor. It also compares the MAC address, because VPCs of one
// account may have the same CIDR.
func (m *Mover) findInterface(ctx context.Context) error {
	var found struct {
		Items []networkInterface `xml:"networkInterfaceSet>item"`
	}
	// In a large account, the call fails unless it has one of a few filters, such as mac-address.
	if err := m.api.call(ctx, "DescribeNetworkInterfaces", &found, "Filter.1.Name", "addresses.private-ip-address", "Filter.1.Value.1", m.vip.Anchor.String(),
		"Filter.2.Name", "mac-address", "Filter.2.Value.1", m.mac.String()); err != nil {
		return err
	}
	for _, eni := range found.Items {
		if strings.EqualFold(eni.MAC, m.mac.String()) {
			m.eni = eni
			return eni.checkAnchor(m.vip)
		}
	}
	return fmt.Errorf("no network interface in %s has the anchor %s and the MAC address %s of %s: assign the anchor to that interface in EC2, or correct AWS_REGION",
		m.api.region, m.vip.Anchor, m.mac, m.vip.Uplink)
}

func (m *Mover) findAddress(ctx context.Context) error {
	var found struct {
		Items []address `xml:"addressesSet>item"`
	}
	err := m.api.call(ctx, "DescribeAddresses", &found, "Filter.1.Name", "public-ip", "Filter.1.Value.1", m.vip.Addr.String())
	if err != nil {
		return err
	}
	if len(found.Items) != 1 {
		return fmt.Errorf("%s is not an Elastic IP of this account in %s: correct the VIP or AWS_REGION", m.vip.Addr, m.api.region)
	}
	m.address = found.Items[0]
	return nil
}

// Here reports whether the Elastic IP is associated with the anchor.
func (m *Mover) Here() bool {
	return m.address.Interface == m.eni.ID && m.address.Private == m.vip.Anchor.String()
}

// Move associates the Elastic IP with the anchor, even if it is associated with another host.
func (m *Mover) Move(ctx context.Context) error { return m.associate(ctx) }

// CheckPermission returns an error if Move would be denied.
func (m *Mover) CheckPermission(ctx context.Context) error {
	switch err := m.associate(ctx, "DryRun", "true"); {
	case hasErrorCode(err, "DryRunOperation"):
		return nil
	case err == nil:
		return errors.New("ec2:AssociateAddress: the endpoint ignored DryRun: check that it is EC2")
	default:
		return err
	}
}

func (m *Mover) associate(ctx context.Context, more ...string) error {
	return m.api.call(ctx, "AssociateAddress", &struct{}{}, append(more,
		"AllocationId", m.address.Allocation, "NetworkInterfaceId", m.eni.ID, "PrivateIpAddress", m.vip.Anchor.String(), "AllowReassociation", "true")...)
}
