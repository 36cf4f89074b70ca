package vip

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

func TestAGatewayThatTheKernelRefusesIsNamed(t *testing.T) {
	seen := []Interface{
		{"eth0", []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24"), netip.MustParsePrefix("2001:db8::1/64"), netip.MustParsePrefix("fe80::1/64")}},
		{"eth1", nil},
	}
	const none = "<nil>"
	for flag, want := range map[string]string{
		"192.0.2.10@eth0":                          none,
		"192.0.2.10@eth0,gateway=198.51.100.1":     none,
		"2001:db8:1::10@eth1,gateway=fe80::1":      none,
		"192.0.2.10@eth0,gateway=192.0.2.1":        "own address",
		"192.0.2.10@eth1,gateway=192.0.2.1":        "own address on eth0",
		"192.0.2.10@eth0,gateway=192.0.2.255":      "broadcast",
		"192.0.2.10@eth0,gateway=192.0.2.11":       "of a VIP",
		"2001:db8:1::10@eth1,gateway=2001:db8::fe": "in the subnet of eth0",
	} {
		v, err := Parse(flag)
		if err == nil {
			err = v.CheckGateway(seen, []netip.Addr{v.Addr, netip.MustParseAddr("192.0.2.11")})
		}
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %s", flag, err, want)
		}
	}
}
