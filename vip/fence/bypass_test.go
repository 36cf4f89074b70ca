package fence

import (
	"net/netip"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/internal/boottime"
)

// passed is what a pass was told last.
type passed map[netip.Addr]time.Duration

func (p passed) Until(addr netip.Addr, until time.Duration) error {
	p[addr] = until
	return nil
}

// A pass is never open when the fence may be closed, nor for an address that is not to be used.
func TestAPassIsOpenNoLongerThanTheFence(t *testing.T) {
	a := stations(t, addr, "a")["a"]
	a.install(t)
	p := passed{}
	ethernet.Must(t, a.fence.SetBypass(p))
	closed := func(when string) {
		t.Helper()
		if until, told := p[addr]; !told || until != 0 {
			t.Errorf("%s the pass is open until %v, %t", when, until, told)
		}
	}
	open := func(when string) {
		t.Helper()
		held, err := a.fence.Held()
		ethernet.Must(t, err)
		if closes := boottime.Now() + held[addr]; p[addr] == 0 || p[addr] > closes {
			t.Errorf("%s the pass is open until %v, the fence until %v", when, p[addr], closes)
		}
	}
	closed("before anything")
	ethernet.Must(t, a.fence.Renew(only, 5*time.Second))
	closed("before the address is in place")
	ethernet.Must(t, a.fence.AllowBypass(only, true))
	open("with the address")
	ethernet.Must(t, a.fence.Renew(only, time.Second)) // less than is left
	open("renewed for less")
	ethernet.Must(t, a.fence.AllowBypass(only, false))
	closed("without the address")
	ethernet.Must(t, a.fence.Renew(only, 5*time.Second))
	closed("renewed without the address")
	ethernet.Must(t, a.fence.AllowBypass(only, true))
	ethernet.Must(t, a.fence.Close(only))
	closed("behind a fence that is closed")
	ethernet.Must(t, a.fence.Renew(only, 5*time.Second))
	open("opened again")
	other := passed{}
	ethernet.Must(t, a.fence.SetBypass(other))
	if other[addr] != p[addr] {
		t.Errorf("another pass is open until %v, want %v", other[addr], p[addr])
	}
	p = other
	a.install(t)
	closed("with the fence made anew")
}
