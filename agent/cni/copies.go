package cni

import (
	"errors"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/safefile"
)

// The agent adds its CNI plugin to a node by writing a copy of the CNI's configuration list (.conflist), with the plugin
// appended, under a name that sorts first. Other software that chains itself to the CNI, as Cilium and Istio can, copies the
// first file in the directory. That file is now Sallyport's, so their lists can contain our plugin. This file handles such lists.

// listsIn yields the valid configuration lists of other software, with their paths, also those that Cilium has disabled by
// renaming them.
func listsIn(dir string) iter.Seq2[string, confList] {
	return func(yield func(string, confList) bool) {
		entries, _ := os.ReadDir(dir) // firstList reports an unreadable directory
		for _, e := range entries {
			name, path := strings.TrimSuffix(e.Name(), renamedSuffix), filepath.Join(dir, e.Name())
			if slices.Contains(ourFiles, name) || filepath.Ext(name) != ".conflist" {
				continue
			}
			text, _ := safefile.Read(path, maxListSize)
			if c, err := parse(text); err == nil && !yield(path, c) {
				return
			}
		}
	}
}

func (c confList) hasOurs() bool { return len(c.withoutOurs().plugins) != len(c.plugins) }

func (c confList) name() string {
	if i := slices.IndexFunc(c.fields, func(f field) bool { return f.key == "name" }); i >= 0 {
		return string(c.fields[i].value)
	}
	return ""
}

// readSource returns the configuration list that we copy, normally the file source. But Cilium may have made that file from our
// own copy. The two would then only copy each other, and miss every change of the CNI's original list. So if source has both
// Cilium's plugin and ours, readSource finds the original, the list of the same name without Cilium. It returns that list,
// followed by the plugins of source from Cilium's onwards.
func readSource(dir, source string) ([]byte, error) {
	text, err := safefile.Read(filepath.Join(dir, source), maxListSize)
	// The thick Multus plugin writes a single plugin's configuration, which must be wrapped in a list.
	if list, is := listOfThickMultus(text); is {
		return list, err
	}
	c, _ := parse(text) // appendPlugin reports a parse error
	if at := slices.IndexFunc(c.plugins, isCilium); at >= 0 && c.hasOurs() {
		for _, original := range listsIn(dir) {
			if original.name() == c.name() && !slices.ContainsFunc(original.plugins, isCilium) {
				original.plugins = append(original.plugins, c.plugins[at:]...)
				return original.text(), nil
			}
		}
	}
	return text, err
}

// unchainCopies removes our plugin from the lists of other software. Once Sallyport is uninstalled, no pod would start with such
// a list.
func unchainCopies(dir string) error {
	var errs []error
	for path, c := range listsIn(dir) {
		if c.hasOurs() {
			errs = append(errs, atomicfile.Write(path, modeOf(path), c.withoutOurs().text()))
		}
	}
	return errors.Join(errs...)
}
