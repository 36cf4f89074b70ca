package holder

import (
	"net/netip"
	"slices"
)

// These methods make the leaseApplier, which applies the election's leases to the kernel, repeat the claim of a VIP that this
// gateway already holds. A claim adds the VIP's addresses to the interface, and announces them.

// reclaimMissing restores the addresses of held VIPs that have disappeared from the host. addrs are the VIP addresses that the
// host still has. A network manager or "ip addr flush" may have removed the others. The agent also removes a VIP if it finds that
// the lease has expired in the kernel.
func (k *leaseApplier) reclaimMissing(addrs []netip.Addr) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, p := range k.states {
		missing := slices.DeleteFunc(p.vip.Addrs(), func(a netip.Addr) bool { return slices.Contains(addrs, a) })
		// Do nothing if no address is missing, or if it is missing on purpose:
		//   - It was never added (not claimed).
		//   - It was withdrawn for a handover.
		//   - The last claim withheld it, because another host may have it. That does not count while a new claim is running
		//     (busy), which may add it.
		//   - The lease has ended.
		isWithheld := p.withheld && !p.busy
		isInPlace := p.claimed && !p.withdrawn && !isWithheld
		if len(missing) == 0 || !isInPlace || p.leaseEnd <= k.now() {
			continue
		}
		p.mustReclaim = true
		k.wake.Kick()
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
		p.mustReclaim = true
		k.wake.Kick()
	}
}
