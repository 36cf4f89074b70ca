package netfilter

import (
	"fmt"
	"net/netip"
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
