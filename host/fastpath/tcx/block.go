package tcx

import (
	"fmt"
	"net/netip"
)

// blockAddrs returns all addresses of the VIPs' blocks, each with its VIP.
func (g Front) blockAddrs() map[netip.Addr]netip.Addr {
	addrs := map[netip.Addr]netip.Addr{}
	for _, v := range g.VIPs {
		for a := v.Block.Addr(); v.Block.Contains(a); a = a.Next() {
			addrs[a] = v.VIP
		}
	}
	return addrs
}

// addBlocks makes the programs report the connections of the blocks' addresses, like those of a VIP.
func (p *Gateway) addBlocks() error {
	for a, vip := range p.front.blockAddrs() {
		if err := p.kernel.SallyVips.Put(a.As16(), p.front.Marks[vip]); err != nil {
			return fmt.Errorf("write the blocks to a BPF map: %w", err)
		}
	}
	return nil
}
