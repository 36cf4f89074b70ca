package layer2

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// A VIP's address has a lifetime (valid_lft), which its holder keeps restarting. So the kernel removes the address if the gateway
// dies on a host without an agent to clean up. That helps with both kinds of VIP:
//   - The network delivers a routed VIP by a route. A BGP speaker withdraws that route once the address is gone.
//   - A layer 2 VIP is found by ARP. Without the address the host no longer answers, even if other software has removed the
//     nftables rules that silence a VIP without a lease.
const (
	// layer2Lifetime is in seconds. It is long, because it must never end before the lease, and because each restart
	// wakes all software that watches addresses.
	layer2Lifetime = 15
	// longestRoutedLifetime tells the two kinds of VIP apart by the seconds that an address has left. A routed VIP has at most 7:
	// the longest lease of 5 s, plus 2. A layer 2 VIP is renewed every 3 s, so while its holder runs it has 12 or more.
	longestRoutedLifetime = 7
)

// SetLease sets the lifetime of routed VIPs to the election's lease, in whole seconds, plus two. Call it before Add.
func (h *Host) SetLease(lease time.Duration) { h.routedLifetime = uint32(lease/time.Second) + 2 }

func (h *Host) lifetime(e InterfaceAddr) (seconds uint32) {
	if e.Routed {
		return h.routedLifetime
	}
	return layer2Lifetime
}

// RenewLifetimeEvery returns how often RenewLifetime must be called for the address.
func (e InterfaceAddr) RenewLifetimeEvery() time.Duration {
	if e.Routed {
		return 500 * time.Millisecond
	}
	return 3 * time.Second
}

// RenewLifetime restarts the lifetime of an address.
//
// For a routed VIP it also deletes this host's neighbour entry for the VIP, which still has the MAC of an earlier holder. If this
// process died, the host would relay the VIP's packets to that MAC. The deletion is here and not in Add, because at that moment
// packets that are already routed still need the entry.
func (h *Host) RenewLifetime(e InterfaceAddr) error {
	at, err := h.withAddressDevice(e) // the address may be on another device than e.Interface
	if err != nil {
		return err
	}
	if err := h.restartLifetime(at); err != nil {
		return err
	}
	if e.Addr.Is6() {
		// Add may have installed a local route before the kernel added its own. Remove it: it would outlast the address's
		// lifetime, and keep this host from reaching the next holder.
		h.retireEarlyRoute(e)
	}
	if !e.Routed {
		return nil
	}
	return h.forgetNeighbour(e)
}

func (h *Host) restartLifetime(at InterfaceAddr) error {
	if err := h.sendNewAddr(at, unix.NLM_F_REPLACE); err != nil {
		return fmt.Errorf("renew the lifetime of %s on %s: %w", at.Addr, at.Interface, err)
	}
	return nil
}
