package fence

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/vip/layer2"
)

// SetExempt exempts an address from the fence, which otherwise drops a VIP's packets on a host without its lease. If exempt is
// false, it fences the address again. The exemption is for a configured VIP that turned out to be another host's own address:
// that host's packets to pods on this host must pass.
func (f *Fence) SetExempt(addr netip.Addr, exempt bool) error {
	f.rulesMu.Lock()
	defer f.rulesMu.Unlock()
	f.mu.Lock()
	f.exempt[addr] = exempt
	f.mu.Unlock()
	if f.rungs == nil { // no rules have been written yet, and they will respect f.exempt
		return nil
	}
	return f.writeFamily(layer2.FamilyOf(addr), f.nft.Keep)
}

// withoutExempt returns the addresses that are not exempt.
func (f *Fence) withoutExempt(addrs []netip.Addr) []netip.Addr {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(addrs), func(a netip.Addr) bool { return f.exempt[a] })
}
