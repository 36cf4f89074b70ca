package main

import (
	"testing"

	"github.com/sallyport/sallyport/host/doctor"
)

func TestDoctorExpectsNoGatewayOnAWorker(t *testing.T) {
	const worker = "ssh://n4 127.0.0.1:9871"
	for name, c := range map[string]struct {
		gateways, silent []string
		want             int
	}{
		"all gateways answer":  {[]string{"n1", "n2", "n3"}, []string{worker}, 0},
		"a gateway is stopped": {[]string{"n1", "n3", "n3"}, []string{"ssh://n2 127.0.0.1:9871", worker}, 2},
		"the worker is down":   {[]string{"n1", "n2", "n3"}, []string{"ssh://n4 127.0.0.1:9872", worker}, 2},
		"an address was given": {[]string{"n1", "n2", "n3"}, []string{"192.0.2.4:9871"}, 1},
		"no gateway answers":   {nil, []string{worker}, 1},
	} {
		var r doctor.Report
		for _, g := range c.gateways {
			r.Facts = append(r.Facts, doctor.Host{Program: "gateway", Name: g, VIPs: []doctor.VIP{{Replicas: 3}}})
		}
		for _, where := range c.silent {
			r.Silent = append(r.Silent, doctor.Silent{Where: where})
		}
		if got := missingResponders(r); len(got) != c.want {
			t.Errorf("%s: %v are silent, want %d", name, got, c.want)
		}
	}
}
