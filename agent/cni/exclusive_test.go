package cni

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

func TestTheGateStaysBesideAnExclusiveCilium(t *testing.T) {
	c := host(t)
	ours, renamed := filepath.Join(c.ConfDir, File), filepath.Join(c.ConfDir, File+".cilium_bak")
	write(t, filepath.Join(c.ConfDir, "05-cilium.conflist"), `{"cniVersion": "0.3.1", "name": "cilium", "plugins": [{"type": "cilium-cni"}]}`)
	write(t, filepath.Join(c.BinDir, "cilium-cni"), "")
	write(t, renamed, "the copy of an earlier release")
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		open(t, g)
		for range 3 {
			if unix.Rename(ours, renamed) == nil {
				t.Fatal("Cilium has renamed the configuration")
			}
			pass(checkEvery)
		}
		if problems := g.Problems(); len(problems) > 0 {
			t.Errorf("problems: %v", problems)
		}
		if err := g.marker.clear(); err != nil { // as a boot does
			t.Fatal(err)
		}
	})
	if !New(c, slog.Default()).Closed() {
		t.Error("the gate is not closed after a boot")
	}
	if _, err := os.Stat(ours); err != nil {
		t.Error(err)
	}
	if err := Remove(c.ConfDir, c.BinDir, c.RunDir); err != nil {
		t.Fatal(err)
	}
	if left := names(t, c.ConfDir); left != "05-cilium.conflist 10-cluster.conflist" {
		t.Errorf("after the removal: %s", left)
	}
}

// Whoever removes Cilium gives all *.cilium_bak their old names, so the directory must not stay without our file.
func TestNothingStaysWhenCiliumsListIsGone(t *testing.T) {
	c := host(t)
	list := filepath.Join(c.ConfDir, "10-cluster.conflist")
	write(t, list, `{"cniVersion": "0.3.1", "name": "cilium", "plugins": [{"type": "bridge"}, {"type": "cilium-cni"}]}`)
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		open(t, g)
		if err := os.Remove(list); err != nil {
			t.Fatal(err)
		}
		if pass(checkEvery); names(t, c.ConfDir) != "" {
			t.Errorf("left: %s", names(t, c.ConfDir))
		}
	})
}
