package layer2

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// A VIP's address has a lifetime, which its holder restarts. If the gateway dies on a host without an agent, the kernel
// removes the address. A BGP speaker then withdraws a routed VIP. A layer 2 VIP then stays silent, even if other software
// removes the fence.
const (
	// layer2Lifetime is in seconds. It is long, because it must never end before the lease, and because each restart
	// wakes all software that watches addresses.
	layer2Lifetime = 15
	// longestRoutedLifetime is that of the longest lease. A layer 2 VIP has more left while its holder runs.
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

// RenewLifetime restarts the lifetime of an address. It also deletes a routed VIP's neighbour entry, or this host would relay to
// an earlier holder after this process's death. Add leaves the entry, because packets that are already routed still need it.
func (h *Host) RenewLifetime(e InterfaceAddr) error {
	at, err := h.withAddressDevice(e)
	if err != nil {
		return err
	}
	if err := h.restartLifetime(at); err != nil {
		return err
	}
	if e.Addr.Is6() {
		h.retireEarlyRoute(e) // it would outlast the address's lifetime, and keep this host from reaching the next holder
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
