package manifest

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// list returns the manifests of a folder and its sub-folders.
func list(dir string) ([]string, error) {
	var files []string
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case path != dir && hidden(d.Name()) && d.IsDir():
			return fs.SkipDir
		case isManifest(d.Name()) && !isDir(path, d):
			files = append(files, path)
		}
		return nil
	})
	return files, err
}

func isDir(path string, d fs.DirEntry) bool {
	if d.Type()&fs.ModeSymlink == 0 {
		return d.IsDir()
	}
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// hidden reports whether the name is one that editors and tools use for themselves: "..data" of a mounted ConfigMap,
// ".routes.yaml.swp" of an editor.
func hidden(name string) bool { return strings.HasPrefix(name, ".") }

func isManifest(name string) bool {
	switch strings.ToLower(filepath.Ext(name)) {
	case ".yaml", ".yml", ".json":
		return !hidden(name)
	}
	return false
}
