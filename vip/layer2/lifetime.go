package layer2

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// A VIP's address has a lifetime (valid_lft), which its holder keeps restarting. If the gateway dies on a host without an agent
// to clean up, the kernel removes the address. For a routed VIP, which the network delivers by a route, a BGP speaker then
// withdraws that route. For a layer 2 VIP, the host then no longer answers ARP, even if other software removes the nftables rules
// that silence a VIP without a lease.
const (
	// layer2Lifetime is in seconds. It is long, because it must never end before the lease, and because each restart
	// wakes all software that watches addresses.
	layer2Lifetime = 15
	// longestRoutedLifetime is the lifetime of a routed VIP with the longest lease, in seconds. While its holder runs, a layer 2
	// VIP always has more than that left.
	longestRoutedLifetime = 7
)

// SetLease gives routed VIPs a lifetime of the lease and two seconds. Call it before Add.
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
// For a routed VIP it also deletes the neighbour entry, which has the MAC of an earlier holder. If this process died, the host
// would relay the VIP's packets to that MAC. Add cannot delete the entry yet, because packets that are already routed still need
// it.
func (h *Host) RenewLifetime(e InterfaceAddr) error {
	at, err := h.withAddressDevice(e)
	if err != nil {
		return err
	}
	if err := h.restartLifetime(at); err != nil {
		return err
	}
	if e.Addr.Is6() {
		// Add may have installed a local route ahead of the kernel's own. That route would outlast the address's lifetime, and
		// keep this host from reaching the next holder.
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
