package holder

import (
	"net/netip"
	"slices"
)

// These methods make the leaseApplier, which applies the election's leases to the kernel, repeat the claim of a VIP that this
// gateway already holds. A claim adds the VIP's addresses to the interface, and announces them.

// reclaimMissing adds the addresses of held VIPs again if they are missing from addrs, the VIP addresses that the host has. A
// network manager or "ip addr flush" may have removed them. So may the agent, while the kernel had no running lease for the VIP
// (the fence was closed).
func (k *leaseApplier) reclaimMissing(addrs []netip.Addr) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, p := range k.states {
		missing := slices.DeleteFunc(p.vip.Addrs(), func(a netip.Addr) bool { return slices.Contains(addrs, a) })
		// An address is missing on purpose if it was never added (claimed), is withdrawn for a handover, is withheld because
		// another host may have it, or if the lease has ended. A claim that is running (busy) may be about to end the
		// withholding.
		if len(missing) == 0 || !p.claimed || p.withdrawn || (p.withheld && !p.busy) || p.until <= k.now() {
			continue
		}
		p.reclaim = true
		k.kick()
		if p.busy || !p.shouldWarn(k.now()) { // a running claim may be just about to add the address
			continue
		}
		k.log.Warn("other software removed a held VIP from its interface, restoring it", "vip", p.vip.Addr, "addresses", missing)
	}
}

// reannounce has a held VIP added and announced again, unless it is withdrawn for a handover.
func (k *leaseApplier) reannounce(name string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if p := k.states[name]; p != nil && p.claimed && !p.withdrawn {
		p.reclaim = true
		k.kick()
	}
}
