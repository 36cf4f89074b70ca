package gate

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
)

// renamedFile is the name that Cilium gives our configuration, unless its cni.exclusive is false. That setting keeps
// pods from starting without Cilium, which a copy of Cilium's own list cannot cause. So a directory takes this name:
// the rename then fails, and Cilium ignores the failure (daemon/cmd/cni/config.go).
const renamedFile = File + renamedSuffix

const renamedSuffix = ".cilium_bak"

func isCilium(plugin json.RawMessage) bool { return typeOf(plugin) == "cilium-cni" }

// keepFromRenaming creates that directory if the configuration list is Cilium's, and otherwise removes it.
func keepFromRenaming(confDir string, list []byte) error {
	path := filepath.Join(confDir, renamedFile)
	if c, _ := parse(list); !slices.ContainsFunc(c.plugins, isCilium) {
		return os.RemoveAll(path)
	}
	if there, err := os.Lstat(path); err == nil && there.IsDir() {
		return nil
	}
	return errors.Join(remove(path), os.Mkdir(path, 0o755))
}

// removeConfiguration removes our configuration under both names, and our plugin from the copies that others have made.
func removeConfiguration(confDir string) error {
	return errors.Join(remove(filepath.Join(confDir, File)), os.RemoveAll(filepath.Join(confDir, renamedFile)), unchainCopies(confDir))
}
