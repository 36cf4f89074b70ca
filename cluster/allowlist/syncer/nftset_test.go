package syncer_test

import (
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster/allowlist"
	"github.com/sallyport/sallyport/cluster/allowlist/syncer"
	"github.com/sallyport/sallyport/e2e/netns"
)

func TestAMapIsNamedAndLeftAlone(t *testing.T) {
	netns.Test(t)
	sh(t, "nft 'table inet filter { map partners4 { type ipv4_addr : verdict; elements = { 192.0.2.99 : drop }; }; }'")
	f, err := syncer.NewSets(kinds["nft"].sets, true)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range [][]allowlist.Address{admit("192.0.2.10"), nil} {
		if _, _, err := f.Apply(t.Context(), want); err == nil || !strings.Contains(err.Error(), "partners4 has type map") {
			t.Errorf("%v: %v", want, err)
		}
	}
	if got := sh(t, "nft list map inet filter partners4"); !strings.Contains(got, "192.0.2.99") {
		t.Error(got)
	}
}

func TestACatchAllElementIsRemovedAndIsNoAddress(t *testing.T) {
	netns.Test(t)
	sh(t, `nft 'table inet filter { set partners4 { type ipv4_addr; elements = { 192.0.2.10 comment "payments", * }; }; }'`)
	f, err := syncer.NewSets(kinds["nft"].sets, true)
	if err != nil {
		t.Fatal(err)
	}
	if added, removed, err := f.Apply(t.Context(), admit("192.0.2.10")); err != nil || len(added)+len(removed) > 0 {
		t.Errorf("added %v, removed %v, %v", added, removed, err)
	}
	if got := sh(t, "nft list set inet filter partners4"); strings.Contains(got, "*") {
		t.Error(got)
	}
}
