package vip_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/vip"
)

func TestRanges(t *testing.T) {
	for values, want := range map[string]string{
		"192.0.2.16-192.0.2.16":                          "[192.0.2.16]",
		"192.0.2.255-192.0.3.0@bond-a,gateway=192.0.2.1": "[192.0.2.255@bond-a,gateway=192.0.2.1 192.0.3.0@bond-a,gateway=192.0.2.1]",
		"2001:db8::f-2001:db8::10 192.0.2.10@bond-a":     "[2001:db8::f 2001:db8::10 192.0.2.10@bond-a]",

		"192.0.2.23-192.0.2.16@eth0":                  `--vip "192.0.2.23-192.0.2.16@eth0": the range is reversed: write 192.0.2.16-192.0.2.23`,
		"192.0.2.16-192.0.2.23 192.0.2.20-192.0.2.30": `--vip "192.0.2.20-192.0.2.30": 192.0.2.20 is already in --vip "192.0.2.16-192.0.2.23"`,
		"192.0.2.16-23":                               "does not end with a whole address",
		"192.0.2.16-2001:db8::10":                     "two address families",
		"2001:db8::1-2001:db9::1":                     "more than 256 addresses",
		"192.0.2.16-192.0.2.17,via=10.0.0.10":         "a range cannot have via=",
		"192.0.2.16-192.0.2.17,gateway=192.0.2.17":    "is the VIP itself",
		"223.255.255.255-224.0.0.0":                   "224.0.0.0 is not a usable host address",
		"my-host":                                     `"my-host" is not an IP address`,
	} {
		vips, err := vip.ParseAll(strings.Fields(values))
		got := fmt.Sprint(vips)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) || strings.Contains(got, "\n") {
			t.Errorf("%s gives %s, want %s", values, got, want)
		}
	}
}
