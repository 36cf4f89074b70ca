package dnscache

import (
	"fmt"
	"net/netip"
	"testing"
	"time"
)

func TestRetiredNamesAreBoundedInTimeAndNumber(t *testing.T) {
	began := time.Unix(1, 0)
	var retired Retired
	const fit = mostRetired / MostAddresses
	for i := range fit + 1 {
		n := &Name{}
		for a := netip.AddrFrom4([4]byte{198, 18, byte(4 * i), 0}); len(n.Addresses) < MostAddresses; a = a.Next() {
			n.Addresses = append(n.Addresses, Address{Addr: a})
		}
		before := map[netip.Addr]*Cache{{}: {Names: map[string]*Name{fmt.Sprint(i, ".example"): n}}}
		retired = retired.Next(before, nil, began.Add(time.Duration(i)), true)
	}
	if _, oldest := retired["0.example"]; oldest || len(retired) != fit {
		t.Errorf("%d names are remembered, want the newest %d", len(retired), fit)
	}
	inUse := map[netip.Addr]*Cache{{}: {Names: map[string]*Name{"1.example": {}}}}
	if _, still := retired.Next(nil, inUse, began, true)["1.example"]; still {
		t.Error("a name that a route has again counts against the limit")
	}
	for _, c := range []struct {
		after  time.Duration
		admits bool
		want   int
	}{
		{retiredFor, false, fit},
		{retiredFor + time.Second, false, 0},
		{retiredFor + time.Second, true, fit},
		{retiredFor + gatewayGrace + time.Second, true, 0},
	} {
		var cache Cache
		cache.RestoreRetired(retired, began.Add(c.after), c.admits)
		if kept := retired.Next(nil, nil, began.Add(c.after), c.admits); len(cache.Names) != c.want || len(kept) != c.want {
			t.Errorf("%+v: %d names return, and %d are kept", c, len(cache.Names), len(kept))
		}
	}
}
