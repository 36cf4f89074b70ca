package gate

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/sallyport/sallyport/internal/plainfile"
)

// Cilium renames every other configuration in the directory, unless its cni.exclusive is false. It leaves
// subdirectories alone, and libcni 1.3 appends the plugins in NETWORK/*.conf to a network's list. So beside Cilium the
// gate is also such a drop-in file. Older container runtimes ignore it.
const (
	dropInFile = "sallyport.conf"
	// usedSuffix makes the name of the file by which the plugin shows that the runtime reads the drop-in.
	usedSuffix = ".used"
	// renamedSuffix is what Cilium appends to the name of another configuration.
	renamedSuffix = ".cilium_bak"
)

// dropInOf returns the path of the drop-in for a configuration list, or "" if the list is not Cilium's.
func dropInOf(confDir string, list []byte) string {
	var network struct{ Name string }
	c, err := parse(list)
	if err != nil || !slices.ContainsFunc(c.plugins, func(p json.RawMessage) bool { return typeOf(p) == "cilium-cni" }) ||
		json.Unmarshal(list, &network) != nil || !filepath.IsLocal(network.Name) || filepath.Dir(network.Name) != "." || network.Name == "." {
		return ""
	}
	return filepath.Join(confDir, network.Name, dropInFile)
}

func dropInsIn(confDir string) []string {
	paths, _ := filepath.Glob(filepath.Join(confDir, "*", dropInFile)) // a directory with a pattern in its name has none
	return paths
}

// isDropInUsed reports whether the container runtime is known to start the plugin from a drop-in.
func isDropInUsed(confDir string) bool {
	return slices.ContainsFunc(dropInsIn(confDir), func(path string) bool {
		_, err := os.Stat(path + usedSuffix)
		return err == nil
	})
}

// keepDropIn writes the drop-in at path, unless that is "", and removes any other.
func keepDropIn(confDir, path string, l Link) error {
	var errs []error
	for _, other := range dropInsIn(confDir) {
		if other != path {
			errs = append(errs, remove(other), remove(other+usedSuffix))
			_ = os.Remove(filepath.Dir(other)) // it stays if other software has files there
		}
	}
	if path == "" {
		return errors.Join(errs...)
	}
	l.File, l.Source, l.Sum, l.DropIn = "", "", "", path // it is no copy, so it cannot be out of date
	want, err := json.Marshal(l)
	if have, _ := plainfile.Read(path, mostList); err != nil || bytes.Equal(have, want) {
		return errors.Join(append(errs, err)...)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return err
	}
	return errors.Join(append(errs, writeAtomically(path, 0o644, want))...)
}

// noteUse records that the container runtime has started the plugin from the drop-in.
func (l Link) noteUse() {
	if _, err := os.Stat(l.DropIn + usedSuffix); l.DropIn != "" && err != nil {
		_ = os.WriteFile(l.DropIn+usedSuffix, nil, 0o644) // without the file, the agent only keeps warning
	}
}

// removedByOthers returns the problem that the copy keeps disappearing, or nil if the drop-in is known to replace it.
func (g *Gate) removedByOthers() error {
	dropIns := dropInsIn(g.cfg.ConfDir)
	if len(dropIns) == 0 {
		return fmt.Errorf("%s was removed by other software (Cilium does this unless cni.exclusive=false)", g.file())
	}
	if isDropInUsed(g.cfg.ConfDir) {
		return nil
	}
	return fmt.Errorf("%s was removed by Cilium, and the container runtime has not used %s yet: start a pod on this node, and if this problem stays, set Cilium's cni.exclusive=false",
		g.file(), dropIns[0])
}

// removeConfiguration removes the drop-in and the copy, also under the name that Cilium gives it. The drop-in goes
// first, because containerd reloads only after a change in confDir itself.
func removeConfiguration(confDir string) error {
	return errors.Join(keepDropIn(confDir, "", Link{}), remove(filepath.Join(confDir, File)), remove(filepath.Join(confDir, File+renamedSuffix)))
}
