package vip

import (
	"net/netip"
	"slices"
	"strings"
	"testing"
)

func TestNodesAreParsedAndPrintedBack(t *testing.T) {
	const text = "@eth0,zone=a,node=example.com/egress=pci,node=n1.example.com,node=role=,prefer=n4"
	vips, err := ParseAll([]string{"192.0.2.10-192.0.2.11" + text})
	if err != nil || len(vips) != 2 {
		t.Fatal(vips, err)
	}
	if v := vips[1]; v.String() != "192.0.2.11"+text || len(v.Nodes) != 3 || !slices.Equal(v.Prefer, []string{"n4"}) {
		t.Errorf("%s has the nodes %q and %q", v, v.Nodes, v.Prefer)
	}
	for options, want := range map[string]string{
		"node":                             "neither a node's name nor a label",
		"node=":                            "neither a node's name nor a label",
		"node=egress:pci":                  "neither a node's name nor a label",
		"node=egress==pci":                 "neither a node's name nor a label",
		"prefer=egress!=pci":               "prefer=egress=pci",
		"node=" + strings.Repeat("n", 254): "neither a node's name nor a label",
		"node=n1,n2":                       "repeat node= for another node",
		"node=n1,routed":                   "cannot have node=",
		"cloud,node=n1":                    "cannot have node=",
		"node=n1,anchor=10.0.0.0/24":       "cannot have node=",
	} {
		if _, err := Parse("192.0.2.10," + options); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", options, err, want)
		}
	}
}

func TestAVIPMayBeOnOtherGatewaysNetwork(t *testing.T) {
	seen := []Interface{
		{Name: "eth0", Prefixes: []netip.Prefix{netip.MustParsePrefix("192.0.2.1/24"), netip.MustParsePrefix("fe80::1/64")}},
		{Name: "red"},
	}
	const near, far = "192.0.2.2", "198.18.2.3"
	for _, test := range []struct {
		flag, gateway string
		want          bool
	}{
		{"198.18.2.10@eth0", far, true},
		{"198.18.2.10@eth0,node=n3", far, false},
		{"198.18.2.10@eth0,routed", far, false},
		{"198.18.2.10@eth0", near, false}, // a second subnet on the gateways' one segment
		{"198.18.2.10@red", far, false},   // a network without host addresses
		{"2001:db8::10@eth0", far, false},
		{"192.0.2.10@eth0", far, false},
	} {
		v, err := Parse(test.flag)
		if got := v.MayBeElsewhere(seen, []netip.Addr{netip.MustParseAddr(test.gateway)}); err != nil || got != test.want {
			t.Errorf("%s with a gateway at %s: %t, %v", test.flag, test.gateway, got, err)
		}
	}
}
