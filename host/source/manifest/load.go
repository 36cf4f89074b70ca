package manifest

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/source/objects"
	"github.com/sallyport/sallyport/internal/safefile"
)

// Load reads the manifests in files and directories once. Mistakes in single files and objects become the Snapshot's Problems.
// The error is only for paths that cannot be read at all.
func Load(paths ...string) (cluster.Snapshot, error) {
	r, err := load(paths, nil)
	if err != nil {
		return cluster.Snapshot{}, err
	}
	return r.snapshot(), nil
}

// loaded is the result of reading files once. It keeps their texts to find the lines of problems.
type loaded struct {
	*store                    // the objects of every file
	intern  objects.Intern    // lets objects share equal strings and labels
	texts   map[string][]byte // by file
	sources map[string]string // by file: its --source directory, if it is in one

	kustomized kustomized
}

func load(paths []string, stdin io.Reader) (loaded, error) {
	r := loaded{store: newStore(), intern: objects.NewIntern(), texts: map[string][]byte{}, sources: map[string]string{}}
	r.kustomized = kustomized{map[string]bool{}, map[string]edit{}, map[string][]string{}, map[string]*kustomization{}}
	var errs []error
	addNamed := func(name string, text []byte, err error) {
		if errs = append(errs, err); err == nil {
			r.add(namedFile, name, text) // a file that is given by name may have manifests of any kind
		}
	}
	for _, path := range paths {
		if path == Stdin && stdin != nil {
			text, err := safefile.ReadAll(stdin, "standard input", MostFile)
			addNamed("standard input", text, err)
			continue
		}
		path = filepath.Clean(path)
		info, err := os.Stat(path)
		switch {
		case err != nil:
			errs = append(errs, err)
		case info.IsDir():
			errs = append(errs, r.readFolder(path))
		case slices.Contains(kustomizationNames, filepath.Base(path)) && info.Mode().IsRegular():
			r.kustomized.add([]string{path})
		default:
			text, err := safefile.ReadFileOrPipe(path, MostFile)
			addNamed(path, text, err)
		}
	}
	return r, errors.Join(errs...)
}

// readFolder reads a directory in one of two ways:
//   - sourceFolder: a --source directory, which configures plain hosts, is read strictly.
//   - checkedFolder: a repository of Kubernetes manifests may also have unrelated content.
//
// If a file directly in the directory has a Node, it counts as a --source directory. Nobody applies Nodes to Kubernetes, and no
// --source directory works without them.
func (r loaded) readFolder(dir string) error {
	files, deadLinks, err := list(dir)
	if err == nil && len(files) == 0 {
		return fmt.Errorf("%s: no .yaml, .yml or .json file in it", dir)
	}
	// Look for a Node in the files directly in dir. If there is none, the last loop replaces or removes what this one has read.
	isSource := false
	for _, file := range files {
		if filepath.Dir(file) == dir {
			r.read(sourceFolder, file)
			isSource = isSource || slices.ContainsFunc(r.files[file].objects, func(o object) bool { return o.kind == "Node" })
		}
	}
	if isSource {
		for _, p := range deadLinks {
			r.put(p.File, contents{problems: []cluster.Problem{p}})
		}
	} else {
		r.kustomized.add(files)
	}
	for _, file := range files {
		switch {
		case isSource:
			r.sources[file] = dir
			if filepath.Dir(file) != dir { // the first loop has read the others
				r.read(sourceFolder, file)
			}
		case r.kustomized.isPatch[file], r.kustomized.all[file] != nil:
			r.remove(file)
		default:
			r.read(checkedFolder, file)
		}
	}
	return err
}

// read reads and parses one file. fileOrigin says how strictly.
func (r loaded) read(fileOrigin origin, file string) {
	if text, err := safefile.Read(file, MostFile); err != nil {
		r.unreadable(file, err)
	} else {
		r.add(fileOrigin, file, text)
	}
}

func (r loaded) add(fileOrigin origin, file string, text []byte) {
	r.remove(file) // or the store would keep the objects of an earlier reading
	r.texts[file] = text
	r.put(file, parseAs(fileOrigin, file, text, r.intern, keepJSON))
}

// locate fills in the file and line of the problems that have none.
func (r loaded) locate(found []cluster.Problem) {
	locations := map[cluster.Object]location{}
	for k, o := range r.locations() {
		locations[k.clusterObject()] = o
	}
	parsed := map[string][]*document{}
	for i := range found {
		p := &found[i]
		o, ok := locations[p.Object]
		if p.File != "" || !ok {
			continue
		}
		p.File, p.Line = o.file, o.line
		if o.line == 0 {
			continue
		}
		if _, ok := parsed[o.file]; !ok {
			parsed[o.file] = documents(decode(r.texts[o.file]))
		}
		all := parsed[o.file]
		if n, there := slices.BinarySearchFunc(all, o.line, func(d *document, line int) int { return d.line - line }); there {
			// o.path is "", or the object's place in a List, such as "items[3].".
			p.Line = all[n].lineOf(o.path + p.Field)
		}
	}
}
