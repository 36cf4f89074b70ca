package tcx

import (
	"fmt"
	"net/netip"
)

// blockAddrs returns all addresses of the VIPs' blocks.
func (g Front) blockAddrs() (addrs []netip.Addr) {
	for _, v := range g.VIPs {
		for a := v.Block.Addr(); v.Block.Contains(a); a = a.Next() {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

// addBlocks makes the programs report the connections of the blocks' addresses, like those of a VIP.
func (p *Gateway) addBlocks() error {
	for _, a := range p.front.blockAddrs() {
		if err := p.kernel.SallyVips.Put(a.As16(), uint32(0)); err != nil {
			return fmt.Errorf("write the blocks to a BPF map: %w", err)
		}
	}
	return nil
}
