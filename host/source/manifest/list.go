package manifest

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/sallyport/sallyport/cluster"
)

// subfolder is a directory in another, or a symbolic link that leads to a directory or to nothing.
type subfolder struct {
	path   string
	linked bool
}

// classify returns the manifests and the subdirectories among a directory's entries, in their order.
func classify(dir string, entries []fs.DirEntry) (files []string, folders []subfolder) {
	for _, e := range entries {
		if hidden(e.Name()) {
			continue
		}
		path := filepath.Join(dir, e.Name())
		linked := e.Type()&fs.ModeSymlink != 0
		isFolder := e.IsDir()
		if linked {
			info, err := os.Stat(path)
			// A dead link may have led to a directory, unless it is named like a manifest.
			isFolder = (err == nil && info.IsDir()) || (err != nil && !isManifest(e.Name()))
		}
		switch {
		case isFolder:
			folders = append(folders, subfolder{path, linked})
		case isManifest(e.Name()):
			files = append(files, path)
		}
	}
	return files, folders
}

// walk is one pass through a directory and its subdirectories. Links can lead to a directory twice, or in a circle, so a walk
// knows each directory by its real path: the absolute one without links.
type walk struct {
	root    string
	entered map[string]bool
}

func newWalk(dir string) (walk, error) {
	root, err := realPath(dir)
	return walk{root, map[string]bool{root: true}}, err
}

func realPath(path string) (string, error) {
	path, err := filepath.Abs(path)
	if err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(path)
}

// enter returns the real path of a subdirectory, given that of its parent. It returns "" for a directory that the walk has
// entered already, and for a link to an ancestor of the parent or of the root. Such a link would bring in unrelated files.
func (w walk) enter(parent string, sub subfolder) (string, error) {
	target := filepath.Join(parent, filepath.Base(sub.path))
	if sub.linked {
		var err error
		if target, err = filepath.EvalSymlinks(target); err != nil {
			return "", err
		}
		if isWithin(parent, target) || isWithin(w.root, target) {
			return "", nil
		}
	}
	if w.entered[target] {
		return "", nil
	}
	w.entered[target] = true
	return target, nil
}

func isWithin(path, dir string) bool {
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}

// deadLink returns the Problem of a link that may have led to a directory of manifests.
func deadLink(path string, err error) cluster.Problem {
	return cluster.DirectoryUnreadable.On(cluster.Object{Name: path}, fmt.Sprintf(
		"the link cannot be followed (%v): restore its target, or delete it; its last valid content stays in effect",
		err)).In(path, 0)
}

// list returns the manifests of a directory and its subdirectories, and the Problems of its dead links.
func list(dir string) (files []string, dead []cluster.Problem, err error) {
	w, err := newWalk(dir)
	if err != nil {
		return nil, nil, err
	}
	var visit func(dir, realDir string) error
	visit = func(dir, realDir string) error {
		entries, err := os.ReadDir(dir)
		own, folders := classify(dir, entries)
		files = append(files, own...)
		for _, sub := range folders {
			switch target, linkErr := w.enter(realDir, sub); {
			case linkErr != nil:
				dead = append(dead, deadLink(sub.path, linkErr))
			case target != "":
				err = errors.Join(err, visit(sub.path, target))
			}
		}
		return err
	}
	err = visit(dir, w.root)
	return files, dead, err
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
