package vip

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

func TestResolveAnchors(t *testing.T) {
	on := func(name string, prefixes ...string) Interface {
		i := Interface{Name: name}
		for _, p := range prefixes {
			i.Prefixes = append(i.Prefixes, netip.MustParsePrefix(p))
		}
		return i
	}
	seen := []Interface{on("eth0", "10.0.1.5/24", "10.0.1.200/32"), on("eth1", "10.0.255.70/26", "10.0.255.71/26"), on("eth2", "10.9.0.9/32")}
	for flags, want := range map[string]string{
		"anchor=10.0.255.70/32":                                    "10.0.255.70 eth1 10.0.255.65",
		"anchor=10.0.1.0/24":                                       "10.0.1.200 eth0 10.0.1.1",
		"anchor=10.7.0.0/16,anchor=10.0.1.128/25":                  "10.0.1.200 eth0 10.0.1.1",
		"anchor=10.9.0.0/16,gateway=10.9.0.254":                    "10.9.0.9 eth2 10.9.0.254",
		"anchor=10.9.0.0/16":                                       "add gateway=ROUTER",
		"anchor=10.0.1.0/25":                                       "is --node-ip",
		"anchor=10.0.255.0/24":                                     "several addresses",
		"anchor=10.7.0.0/16":                                       "no address in anchor=",
		"anchor=10.0.1.0/24 198.51.100.11,anchor=10.0.1.200/32":    "overlaps that of 198.51.100.11",
		"anchor=10.0.1.0/24 198.51.100.11@eth1,anchor=10.0.0.0/16": "overlaps that of 198.51.100.11",
		"anchor=10.0.1.0/24 198.51.100.11,anchor=10.0.255.71/32":   "10.0.1.200 eth0 10.0.1.1",
	} {
		vips, err := ParseAll(strings.Fields("198.51.100.10," + flags))
		if err != nil {
			t.Fatal(err)
		}
		anchored := ResolveAnchors(vips, netip.MustParseAddr("10.0.1.5"), seen)[0]
		v, err := Resolve(anchored, seen)
		got := fmt.Sprint(v.Source(), " ", v.Outside(), " ", v.Gateway)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || anchored.Anchor.IsValid() != (err == nil) {
			t.Errorf("%s: %s with anchor %s, want %s", flags, got, anchored.Anchor, want)
		}
	}
}
