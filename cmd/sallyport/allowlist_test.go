//go:build linux

package main

import (
	"io"
	"strings"
	"testing"
)

// Each command also lacks --nft and --ipset, so none starts.
func TestAFirewallTrustsPlainHTTPOnlyWithinCIDRs(t *testing.T) {
	for args, refused := range map[string]bool{
		"--url http://192.0.2.1:9873":                       true,
		"--url https://gw.example,http://gw.example:9873":   true,
		"--url http://192.0.2.1:9873 --within 192.0.2.0/24": false,
		"--url https://gw.example":                          false,
		"--url http://localhost:9871,http://[::1]:9871":     false,
		"": false,
	} {
		root := rootCommand()
		root.SetArgs(append([]string{"allowlist", "sync"}, strings.Fields(args)...))
		root.SetOut(io.Discard)
		root.SetErr(io.Discard)
		err := root.ExecuteContext(t.Context())
		if err == nil || strings.Contains(err.Error(), "give --within") != refused {
			t.Errorf("%s: got %v, want a refusal of the URL: %t", args, err, refused)
		}
	}
}
