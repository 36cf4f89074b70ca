package sysctl

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
)

func TestSettingsOfADeviceAreWrittenAndRead(t *testing.T) {
	netns.Test(t)
	const script = "ip link add eth0.5 type veth; cd /proc/sys/net/ipv4/conf; echo 0 > eth0.5/rp_filter; echo 1 > all/rp_filter"
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if got, err := Effective("eth0.5", "rp_filter"); got != 1 || err != nil {
		t.Errorf("with all.rp_filter=1, the effective value is %d, %v", got, err)
	}
	device, err := net.InterfaceByName("eth0.5")
	if err != nil {
		t.Fatal(err)
	}
	if err := Set(device.Index, LooseRPFilter, AcceptLocal); err != nil {
		t.Fatal(err)
	}
	for setting, want := range map[string]int{"rp_filter": 2, "accept_local": 1} {
		if got, err := Effective("eth0.5", setting); got != want || err != nil {
			t.Errorf("%s is %d, %v; want %d", setting, got, err, want)
		}
	}
	if _, err := OfDevice("eth1", "rp_filter"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("a missing device gives %v", err)
	}
}

// The linter cannot see string literals, so this test keeps a second reader of sysctls out of the product.
func TestOnlyThisPackageNamesProcSys(t *testing.T) {
	const root = "../.."
	exempt := []string{"internal/sysctl", "e2e"}
	literal := regexp.MustCompile("[\"`]/proc/sys\\b|\"/proc\", *\"sys\\b")
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, _ fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case slices.Contains(exempt, path):
			return fs.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go"):
			return nil
		}
		source, err := os.ReadFile(filepath.Join(root, path))
		if literal.Match(source) {
			t.Errorf("%s names /proc/sys: use package internal/sysctl", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
