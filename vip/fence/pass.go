package fence

import (
	"errors"
	"net/netip"
	"time"
)

// Bypass is a path on which a VIP's packets skip the fence's nftables rules, such as the BPF fast path. It must stop by itself
// when the lease ends, so the Fence gives it a deadline at each renewal.
type Bypass interface {
	// Until opens the path for an address until an instant of CLOCK_BOOTTIME, and no longer, whatever happens to this
	// process; 0 closes it.
	Until(addr netip.Addr, until time.Duration) error
}

// SetBypass sets the Bypass that follows the fence; nil means none. The Bypass is open for an address while AllowBypass allows it
// and the tables are certainly open.
func (f *Fence) SetBypass(p Bypass) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bypass = p
	return f.updateAllBypasses()
}

// AllowBypass sets whether packets of the addresses may use the Bypass while the fence is open. Allow it only while the
// addresses are on their interfaces: packets for an address that is being removed have to wait.
func (f *Fence) AllowBypass(addrs []netip.Addr, may bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var errs []error
	for _, a := range addrs {
		f.bypassAllowed[a] = may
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

// updateBypass gives the Bypass an instant before which no table closes for the address. The caller holds mu.
func (f *Fence) updateBypass(addr netip.Addr) error {
	if f.bypass == nil {
		return nil
	}
	until := time.Duration(0)
	if f.bypassAllowed[addr] {
		until = f.sureUntil[addr]
	}
	return f.bypass.Until(addr, until)
}
