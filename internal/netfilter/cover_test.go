package netfilter

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"
)

func TestCover(t *testing.T) {
	p := netip.MustParsePrefix
	https := []ProtocolPorts{{Protocol: 6, Ports: Ports{443, 443}}}
	for want, targets := range map[string][]Target{
		"[]":            nil,
		"[::/0]":        {{CIDR: p("::/0")}},
		"[10.0.0.0/23]": {{CIDR: p("10.0.1.0/24"), Ports: https}, {CIDR: p("10.0.0.0/24")}, {CIDR: p("10.0.0.7/32")}},
		"[0.0.0.0/2 64.0.0.1/32 96.0.0.0/3 128.0.0.0/1]": {{CIDR: p("0.0.0.0/0"), Except: []netip.Prefix{p("64.0.0.0/3")}}, {CIDR: p("64.0.0.1/32")}},
	} {
		if got := fmt.Sprint(Cover(targets)); got != want {
			t.Errorf("%v: %s, want %s", targets, got, want)
		}
	}
}

func TestARangeIsTheFewestPrefixes(t *testing.T) {
	for _, c := range []struct {
		first, last string
		want        []string
	}{
		{"10.0.0.1", "10.0.0.1", []string{"10.0.0.1/32"}},
		{"10.0.0.1", "10.0.0.6", []string{"10.0.0.1/32", "10.0.0.2/31", "10.0.0.4/31", "10.0.0.6/32"}},
		{"0.0.0.0", "255.255.255.255", []string{"0.0.0.0/0"}},
		{"255.255.255.254", "255.255.255.255", []string{"255.255.255.254/31"}},
		{"2001:db8::", "2001:db8::ffff", []string{"2001:db8::/112"}},
		{"::", "ffff:ffff:ffff:ffff:ffff:ffff:ffff:ffff", []string{"::/0"}},
	} {
		var got []string
		for _, p := range Prefixes(netip.MustParseAddr(c.first), netip.MustParseAddr(c.last)) {
			got = append(got, p.String())
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s to %s is %v, want %v", c.first, c.last, got, c.want)
		}
	}
}
