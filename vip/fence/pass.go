package fence

import (
	"errors"
	"net/netip"
	"time"
)

// Bypass is a path on which a VIP's packets skip the fence's nftables rules, such as the BPF fast path. It must stop by itself
// when the lease ends, so the Fence gives it a deadline at each renewal.
type Pass interface {
	// Until opens the path for an address until an instant of CLOCK_BOOTTIME, and no longer, whatever happens to this
	// process; 0 closes it.
	Until(addr netip.Addr, until time.Duration) error
}

// SetBypass sets the Bypass that follows the fence; nil means none. The Bypass is open for an address while AllowBypass allows it
// and the tables are certainly open.
func (f *Fence) SetPass(p Pass) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.pass = p
	return f.updatePassForAll()
}

// AllowBypass sets whether packets of the addresses may use the Bypass while the fence is open. Allow it only while the
// addresses are on their interfaces: packets for an address that is being removed have to wait.
func (f *Fence) AllowPass(addrs []netip.Addr, may bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	var errs []error
	for _, a := range addrs {
		f.passAllowed[a] = may
		errs = append(errs, f.updatePass(a))
	}
	return errors.Join(errs...)
}

func (f *Fence) updatePassForAll() error {
	var errs []error
	for _, a := range f.addrs {
		errs = append(errs, f.updatePass(a))
	}
	return errors.Join(errs...)
}

// updateBypass gives the Bypass an instant before which no table closes for the address. The caller holds mu.
func (f *Fence) updatePass(addr netip.Addr) error {
	if f.pass == nil {
		return nil
	}
	until := time.Duration(0)
	if f.passAllowed[addr] {
		until = f.sureUntil[addr]
	}
	return f.pass.Until(addr, until)
}
