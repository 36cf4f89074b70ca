package hostfirewall

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/internal/netns"
)

// sh runs in the namespace of the test's own thread.
func sh(t *testing.T, script string) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	var out, wrong strings.Builder
	cmd.Stdout, cmd.Stderr = &out, &wrong
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, wrong.String())
	}
	return out.String()
}

// testdata has what an agent and a gateway of the last such release had made on a node.
func TestWhatEarlierReleasesMadeByIptablesIsRemoved(t *testing.T) {
	for _, v := range []variant{modern, legacy} {
		t.Run(string(v), func(t *testing.T) {
			netns.Test(t)
			sh(t, "ipset restore <testdata/former.sets; ipset create theirs hash:ip; "+string(v)+"-restore <testdata/former.rules; "+
				string(v)+" -A INPUT -m comment --comment 'not -j SALLY-NODE-STEER' -j ACCEPT")
			all := func() string { return sh(t, string(v)+"-save; ipset list -name") }

			if err := RemoveFormer(t.Context(), "sally_node"); err != nil {
				t.Fatal(err)
			}
			left := all()
			if strings.Contains(left, "SALLY-NODE-") && !strings.Contains(left, "not -j SALLY-NODE-") || strings.Contains(left, ":SALLY-NODE") || strings.Contains(left, "sally_node") {
				t.Errorf("the agent's are left:\n%s", left)
			}
			for _, kept := range []string{"-A PREROUTING -m comment --comment \"sally:4137c9e781 early\" -j SALLY-GW-INNER", "sally_gw4:peers.a", "-j MASQUERADE", "theirs", "not -j SALLY-NODE-STEER"} {
				if !strings.Contains(left, kept) {
					t.Errorf("%s is gone:\n%s", kept, left)
				}
			}
			if err := RemoveAllFormer(t.Context()); err != nil {
				t.Fatal(err)
			}
			left = strings.Replace(all(), "not -j SALLY-NODE-STEER\" -j ACCEPT", "theirs, too", 1)
			if strings.Contains(strings.ToLower(left), "sally") || !strings.Contains(left, "-j MASQUERADE") || !strings.Contains(left, "theirs, too") {
				t.Errorf("left:\n%s", left)
			}
			if err := RemoveAllFormer(t.Context()); err != nil { // nothing to do is no error
				t.Error(err)
			}
		})
	}
}

func TestNoProgramRunsWithoutLeftovers(t *testing.T) {
	netns.Test(t)
	sh(t, "ipset create theirs hash:ip; ipset create sally_gw4:peers.a hash:ip; iptables-legacy -A INPUT -j ACCEPT")
	dir := t.TempDir()
	for _, name := range []string{"iptables-nft-save", "iptables-legacy-save", "ipset"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\nexit 1\n"), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir)
	if err := RemoveFormer(t.Context(), "sally_node"); err != nil {
		t.Errorf("without leftovers: %v", err)
	}
	if err := RemoveFormer(t.Context(), "sally_gw"); err == nil {
		t.Error("no program has run for the gateway's leftovers")
	}
}
