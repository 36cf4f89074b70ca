package main

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
)

func TestCheckComparesPoolsWithTheGateways(t *testing.T) {
	const route = `{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: crawler},
  spec: {vips: [192.0.2.16, 192.0.2.17, 192.0.2.18], namespaceSelector: {}, destinations: [{cidr: 203.0.113.0/24}]}}`
	for args, want := range map[string]string{
		"--vip 192.0.2.16-192.0.2.23":                  "no problems",
		"--vip 192.0.2.17-192.0.2.19":                  "correct spec.vips (free VIPs: 192.0.2.19)",
		"--vip 192.0.2.23-192.0.2.16":                  "the range is reversed",
		"--vip 192.0.2.16-192.0.2.23 --vip 192.0.2.20": "192.0.2.20 is already in",
		"--vip 192.0.2.10-192.0.2.40":                  "31 VIPs do not fit --mark-mask 0x1f00",
		"--mark-mask 0x300":                            "spec.vips: connections through this route's new VIPs are rejected, because the routes' 3 VIPs do not fit --mark-mask 0x300",
		"--mark-mask 0x1f8000":                         "--mark-mask 0x1f8000: bits 0x1f0000 also hold",
	} {
		var out bytes.Buffer
		cmd := checkCommand()
		cmd.SilenceUsage = true
		cmd.SetArgs(append(strings.Fields(args), "--resolve=false", "-"))
		cmd.SetIn(strings.NewReader("# a pool\n" + route))
		cmd.SetOut(&out)
		cmd.SetErr(&out)
		err := cmd.Execute()
		if got := fmt.Sprint(&out, err); !strings.Contains(got, want) || (err == nil) != (want == "no problems") {
			t.Errorf("check %s: %s, want %s", args, got, want)
		}
	}
}

func TestCheckNamesTheRouteWhoseVIPDoesNotFit(t *testing.T) {
	var routes, out bytes.Buffer
	for i, name := range []string{"a", "b", "c"} {
		fmt.Fprintf(&routes, `---
{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: %s},
  spec: {vip: 192.0.2.1%d, namespaceSelector: {}, destinations: [{cidr: 203.0.113.%[2]d/32}]}}
`, name, i)
	}
	cmd := checkCommand()
	cmd.SilenceUsage = true
	cmd.SetArgs([]string{"--mark-mask=0x300", "--resolve=false", "-"})
	cmd.SetIn(&routes)
	cmd.SetOut(&out)
	cmd.SetErr(&out)
	if err := cmd.Execute(); err == nil || strings.Count(out.String(), "do not fit") != 1 || !strings.Contains(out.String(), "EgressRoute c: spec.vip: ") {
		t.Errorf("check returns %v, and prints %s; want one problem, of route c", err, &out)
	}
}
