package fence

import (
	"errors"
	"net/netip"
	"time"
)

// Bypass is a path on which a VIP's packets skip the fence, such as the BPF fast path. The fence is the nftables rules that let
// a VIP's packets pass only while a lease keeps it "open". A Bypass must stop by itself when the lease ends, so the Fence gives
// it a deadline at each renewal.
type Bypass interface {
	// Until opens the path for an address until an instant of CLOCK_BOOTTIME, and no longer, whatever happens to this
	// process; 0 closes it.
	Until(addr netip.Addr, until time.Duration) error
}

// SetBypass sets the Bypass that follows the fence; nil means none. The Bypass is open for an address while AllowBypass allows
// it and the fence is certain to be open in all of its tables.
func (f *Fence) SetBypass(p Bypass) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bypass = p
	return f.updateAllBypasses()
}

// AllowBypass sets whether packets of the addresses may use the Bypass while the fence is open. Allow it only while the
// addresses are on their interfaces: during a handover, the packets for a removed address must go through the kernel, which
// queues them for the next holder.
func (f *Fence) AllowBypass(addrs []netip.Addr, allowed bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var errs []error
	for _, a := range addrs {
		f.bypassAllowed[a] = allowed
		errs = append(errs, f.updateBypass(a))
	}
	return errors.Join(errs...)
}

func (f *Fence) updateAllBypasses() error {
	var errs []error
	for _, a := range f.addrs {
		errs = append(errs, f.updateBypass(a))
	}
	return errors.Join(errs...)
}

// updateBypass sets the Bypass's deadline for the address: the time until which the fence is certain to be open, or 0 if the
// Bypass is not allowed. The caller holds mu.
func (f *Fence) updateBypass(addr netip.Addr) error {
	if f.bypass == nil {
		return nil
	}
	until := time.Duration(0)
	if f.bypassAllowed[addr] {
		until = f.surelyOpenUntil[addr]
	}
	return f.bypass.Until(addr, until)
}
