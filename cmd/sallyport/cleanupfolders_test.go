package main

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
)

func TestCleanupNamesFoldersThatItCannotSee(t *testing.T) {
	host := t.TempDir()
	for _, dir := range []string{"etc/cni/net.d", "opt/cni/bin", "var/lib", "run"} {
		if err := os.MkdirAll(filepath.Join(host, dir), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	all := func(root string) []string {
		return []string{"--cni-conf-dir", root + "/etc/cni/net.d", "--cni-bin-dir", root + "/opt/cni/bin", "--state-dir", root + "/var/lib/sallyport", "--run-dir", root + "/run/sallyport"}
	}
	for _, c := range []struct {
		name string
		args []string
		want []string // in the message; none: no error
	}{
		{"none given", nil, nil},
		{"all there, ours removed before", all(host), nil},
		{"the host's root is not mounted", all(host + "/none"), []string{"--cni-conf-dir", "--cni-bin-dir", "--state-dir", "--run-dir", "--profile=sysadmin"}},
		{"another CNI's folder", []string{"--cni-conf-dir", host + "/etc/cni/other"}, []string{"--cni-conf-dir " + host + "/etc/cni/other"}},
	} {
		cmd := cleanupCommand()
		if err := cmd.ParseFlags(c.args); err != nil {
			t.Fatal(err)
		}
		err := checkDirsVisible(cmd.Flags(), "cni-conf-dir", "cni-bin-dir", "state-dir", "run-dir")
		if (err == nil) != (c.want == nil) {
			t.Errorf("%s: %v", c.name, err)
		}
		for _, want := range c.want {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%s: the message has not %q:\n%v", c.name, want, err)
			}
		}
	}
}

// A host where pods wait for the agent keeps what lets them start, or is cleaned whole.
func TestCleanupDoesNotLeaveAGateShut(t *testing.T) {
	netns.Test(t) // should it clean all the same
	host := t.TempDir()
	mark, view := filepath.Join(host, "run", "rules.json"), filepath.Join(host, "state", "agent-view.json")
	for _, file := range []string{mark, view} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, nil, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
	cmd := rootCommand()
	cmd.SetArgs([]string{"cleanup", "--run-dir", filepath.Dir(mark), "--state-dir", filepath.Dir(view)})
	cmd.SetOut(io.Discard)
	if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), "--cni-conf-dir") {
		t.Errorf("without the CNI's folders: %v", err)
	}
	for _, file := range []string{mark, view} {
		if _, err := os.Stat(file); err != nil {
			t.Error(err)
		}
	}
}

// Pods on the node's network are refused in most namespaces that enforce a Pod Security Standard.
func TestNodesAreCleanedFromKubeSystem(t *testing.T) {
	seen := 0
	for _, file := range append(manualFiles(t), "cleanupfolders.go", "../../agent/cni/conf.go", "../../charts/sallyport/README.md", "../../charts/sallyport/templates/NOTES.txt") {
		for _, command := range regexp.MustCompile("kubectl [^`\n]*debug [^`\n]*").FindAllString(page(t, file), -1) {
			seen++
			if !strings.HasPrefix(command, "kubectl -n kube-system debug node/") {
				t.Errorf("%s: %s", file, command)
			}
		}
	}
	if seen < 4 {
		t.Errorf("only %d commands are found", seen)
	}
}
