package tcx

import (
	"net/netip"
	"os/exec"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
)

func TestOnlyAnInterfacesOwnAddressCounts(t *testing.T) {
	netns.Test(t)
	out, err := exec.Command("sh", "-ec", `ip link add br-a index 11 type bridge; ip link add br-b index 12 type bridge; ip link add br-c index 13 type bridge
		ip address add 192.0.2.1/24 dev br-a; ip address add 192.0.2.1/32 dev br-b; ip address add 192.0.2.2 peer 192.0.2.1 dev br-c
		ip address add 2001:db8::1/64 dev br-b; ip address add 2001:db8::2 peer 2001:db8::1 dev br-c`).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	for addr, want := range map[string][]int{"192.0.2.1": {11, 12}, "192.0.2.2": {13}, "192.0.2.3": nil, "2001:db8::1": {12}, "2001:db8::2": {13}} {
		got, err := interfacesWith(netip.MustParseAddr(addr))
		if slices.Sort(got); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s is on the interfaces %v, want %v: %v", addr, got, want, err)
		}
	}
}

func TestTheFirstFilteredUnderlayIsReported(t *testing.T) {
	rejected := map[string]string{"ens2": whyFiltered, "ens1": whyFiltered, "ens0": whyNoEthernet}
	for range 100 { // a map's order varies
		if got, want := whyNoUnderlays(netip.MustParseAddr("192.0.2.1"), rejected), "ens1: "+whyFiltered; got != want {
			t.Fatalf("the reason is %q, want %q", got, want)
		}
	}
}
