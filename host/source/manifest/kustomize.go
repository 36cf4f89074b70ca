package manifest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/safefile"
)

// Kustomize's inputs are not finished objects. A patch has only part of an object, and a kustomization may add a resource's name,
// labels or VIP. `sallyport check` does not build them. It skips the patches, and makes a note of each problem that the build
// could remove.

// kustomization has the fields of a kustomization.yaml that matter to routes.
type kustomization struct {
	Resources, Bases, Components []string

	NamePrefix, NameSuffix, Namespace string
	Labels                            []any
	CommonLabels, CommonAnnotations   map[string]any
	Replacements, Transformers        []any

	Patches, PatchesJSON6902 []patch
	PatchesStrategicMerge    []string // paths, or patches themselves

	file string
	// mistake says why kustomize would reject the file, or is nil.
	mistake *cluster.Problem
}

type patch struct {
	Path, Patch string
	Target      struct{ Kind string }
}

// edit is what kustomizations may do to the objects of one file.
type edit struct {
	renames bool
	moves   bool     // it sets a namespace or labels
	kinds   []string // it may change any field of these kinds; "" stands for all
}

func (e edit) patches(kind string) bool {
	return slices.Contains(e.kinds, kind) || slices.Contains(e.kinds, "")
}

// kustomized is what the kustomizations of the checked directories do to their files.
type kustomized struct {
	isPatch map[string]bool
	edits   map[string]edit
	editors map[string][]string       // by kustomization.yaml: the files that it edits
	all     map[string]*kustomization // by file
}

// add reads the kustomizations in the files' directories.
func (z kustomized) add(files []string) {
	seen := map[string]bool{}
	for _, file := range files {
		dir := filepath.Dir(file)
		if seen[dir] {
			continue
		}
		seen[dir] = true
		k := readKustomization(dir)
		if k == nil {
			continue
		}
		z.all[k.file] = k
		for _, p := range k.patches() {
			z.isPatch[filepath.Join(dir, p.Path)] = true
		}
		own := k.edit()
		if !own.renames && !own.moves && len(own.kinds) == 0 {
			continue
		}
		z.editors[k.file] = k.resources(map[string]bool{})
		for _, resource := range z.editors[k.file] {
			e := z.edits[resource]
			z.edits[resource] = edit{e.renames || own.renames, e.moves || own.moves, append(e.kinds, own.kinds...)}
		}
	}
}

func (k *kustomization) patches() []patch {
	all := slices.Concat(k.Patches, k.PatchesJSON6902)
	for _, pathOrText := range k.PatchesStrategicMerge {
		all = append(all, patch{Path: pathOrText, Patch: pathOrText})
	}
	return all
}

var kindOfPatch = regexp.MustCompile(`(?m)^kind:\s*["']?(\w+)`)

func (k *kustomization) edit() edit {
	e := edit{renames: k.NamePrefix+k.NameSuffix != "", moves: k.Namespace != "" || len(k.Labels)+len(k.CommonLabels) > 0}
	if len(k.Components)+len(k.Replacements)+len(k.Transformers) > 0 || k.CommonAnnotations[v1alpha1.RoutesAnnotation] != nil {
		e.kinds = []string{""}
	}
	for _, p := range k.patches() {
		text, _ := safefile.Read(filepath.Join(filepath.Dir(k.file), p.Path), MostFile) // a patch without a file is in p.Patch
		kinds := kindOfPatch.FindAllStringSubmatch(p.Patch+"\n"+string(text), -1)
		if p.Target.Kind != "" || kinds == nil {
			kinds = [][]string{{"", p.Target.Kind}}
		}
		for _, kind := range kinds {
			e.kinds = append(e.kinds, kind[1])
		}
	}
	return e
}

// resources returns the files that the kustomization builds, also through other kustomizations.
func (k *kustomization) resources(visited map[string]bool) (files []string) {
	for _, path := range slices.Concat(k.Resources, k.Bases, k.Components) {
		if path = filepath.Join(filepath.Dir(k.file), path); visited[path] {
			continue
		}
		visited[path] = true
		if base := readKustomization(path); base != nil {
			files = append(files, base.resources(visited)...)
		} else {
			files = append(files, path)
		}
	}
	return files
}

// has reports whether the file has an object of the kind, valid or not.
func (r loaded) has(file, kind string) bool {
	f := r.files[file]
	return f != nil && (slices.ContainsFunc(f.objects, func(o object) bool { return o.kind == kind }) ||
		slices.ContainsFunc(f.refused, func(k key) bool { return k.kind == kind }))
}

// excuseUnbuilt turns the problems that a Kustomize build could remove into notes.
func (r loaded) excuseUnbuilt(found []cluster.Problem) {
	var routesChange, namespacesChange bool
	for file, e := range r.kustomized.edits {
		routesChange = routesChange || (r.has(file, v1alpha1.Kind) && (e.renames || e.patches(v1alpha1.Kind)))
		namespacesChange = namespacesChange || (r.has(file, "Namespace") && (e.moves || e.patches("Namespace")))
	}
	for i := range found {
		p := &found[i]
		e := r.kustomized.edits[p.File]
		excused := e.patches(string(p.Object.Kind)) || (e.moves && p.Object.Kind == "Namespace" && p.Field == "metadata.name")
		switch p.Reason {
		case cluster.UnknownRoute:
			excused = excused || routesChange
		case cluster.NotAllowed, cluster.UnknownNamespace, cluster.Overlap, cluster.Duplicate:
			excused = excused || routesChange || namespacesChange || e.moves || e.renames && p.Reason == cluster.Duplicate
		}
		p.Note = p.Note || excused
	}
}

// unbuilt returns the mistakes of the kustomizations. It adds a note for each that edits objects which concern routes, or builds
// a file that was not read.
func (r loaded) unbuilt() (found []cluster.Problem) {
	concernsRoutes := func(file string) bool {
		return slices.ContainsFunc(kindsOfOurs, func(kind string) bool { return r.has(file, kind) })
	}
	isUnread := func(file string) bool {
		_, err := os.Stat(file) // a resource may also be a URL
		return err == nil && r.files[file] == nil && !r.kustomized.isPatch[file]
	}
	for file, k := range r.kustomized.all {
		switch {
		case k.mistake != nil:
			found = append(found, *k.mistake)
		case slices.ContainsFunc(k.resources(map[string]bool{}), isUnread):
			found = append(found, unchecked(file, 0, "some resources were not checked: check the output of kubectl kustomize"))
		case slices.ContainsFunc(r.kustomized.editors[file], concernsRoutes):
			found = append(found, unchecked(file, 0, "its changes were not checked: check the output of kubectl kustomize"))
		}
	}
	return cluster.SortProblems(found)
}
