package tcx

import (
	"fmt"
	"net/netip"
)

// blockAddrs maps each address of a VIP's block to that VIP. A block is a CIDR of further egress IPs that moves with the VIP.
func (g GatewayConfig) blockAddrs() map[netip.Addr]netip.Addr {
	addrs := map[netip.Addr]netip.Addr{}
	for _, v := range g.VIPs {
		for a := v.Block.Addr(); v.Block.Contains(a); a = a.Next() {
			addrs[a] = v.VIP
		}
	}
	return addrs
}

// addBlocks adds the blocks' addresses to the BPF map of VIPs, so that connections that are SNATed to them can take the fast path
// too. The BPF programs propose a connection for the fast path only if its source is in that map. An entry's value is the fwmark
// that selects the VIP's own routing table, or 0.
func (p *Gateway) addBlocks() error {
	for a, vip := range p.config.blockAddrs() {
		if err := p.kernel.SallyVips.Put(a.As16(), p.config.Marks[vip]); err != nil {
			return fmt.Errorf("write the blocks to a BPF map: %w", err)
		}
	}
	return nil
}
