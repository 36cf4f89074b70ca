package cni

import (
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"slices"
)

// This file keeps Cilium from disabling Sallyport's CNI configuration file, and removes that file when it is not needed.

// renamedSuffix is what Cilium appends to the name of our configuration file to disable it. Cilium does that while its setting
// cni.exclusive is true, so that no pod starts without Cilium. Our file is a copy of Cilium's plugin list (conflist) with our
// plugin added. It still calls Cilium, so it is safe to keep. We therefore create a directory with the suffixed name: the rename
// then fails, and Cilium ignores the failure (Cilium's daemon/cmd/cni/config.go).
const renamedSuffix = ".cilium_bak"

func isCilium(plugin json.RawMessage) bool { return typeOf(plugin) == "cilium-cni" }

// keepFromRenaming creates the directory that blocks Cilium's rename if the list has Cilium's plugin, and otherwise removes
// that directory. list is the content of file.
func keepFromRenaming(file string, list []byte) error {
	path := file + renamedSuffix
	if c, _ := parse(list); !slices.ContainsFunc(c.plugins, isCilium) {
		return os.RemoveAll(path)
	}
	if there, err := os.Lstat(path); err == nil && there.IsDir() {
		return nil
	}
	return errors.Join(remove(path), os.Mkdir(path, 0o755))
}

// removeOurFiles removes our configuration file under each name that it can have, except keep. It also removes whatever has
// such a name with renamedSuffix.
func removeOurFiles(confDir, keep string) error {
	var errs []error
	for _, name := range ourFiles {
		if file := filepath.Join(confDir, name); name != keep {
			errs = append(errs, remove(file), os.RemoveAll(file+renamedSuffix))
		}
	}
	return errors.Join(errs...)
}

// removeConfiguration removes our configuration file, and takes our plugin out of the copies that other software has made of it.
// Multus may have adopted our file as the cluster's network, so repairMultus first points Multus back to the real network.
func removeConfiguration(confDir string) error {
	if err := repairMultus(confDir); err != nil {
		return err // Multus may still read our file
	}
	return errors.Join(removeOurFiles(confDir, ""), unchainCopies(confDir))
}
