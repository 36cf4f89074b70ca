package manifest

import (
	"path/filepath"

	"sigs.k8s.io/yaml"

	"github.com/sallyport/sallyport/internal/safefile"
)

// patches returns the paths that the kustomizations in the files' directories name as patches. A patch has only part of an
// object, so it cannot be checked like a manifest.
func patches(files []string) map[string]bool {
	named, seen := map[string]bool{}, map[string]bool{}
	for _, file := range files {
		dir := filepath.Dir(file)
		if seen[dir] {
			continue
		}
		seen[dir] = true
		for _, name := range []string{"kustomization.yaml", "kustomization.yml", "Kustomization"} {
			text, err := safefile.Read(filepath.Join(dir, name), MostFile)
			if err != nil {
				continue
			}
			for _, d := range split(decode(text)) {
				for _, path := range d.patches() {
					named[filepath.Join(dir, path)] = true
				}
			}
		}
	}
	return named
}

// patches returns the paths of the patch files that a kustomization lists, relative to its directory.
func (d *document) patches() (paths []string) {
	if d.tooLarge() || d.aliasBytes() > MostAliasBytes {
		return nil
	}
	type patch struct {
		Path string `json:"path"`
	}
	var k struct {
		Patches []patch  `json:"patches"`
		JSON    []patch  `json:"patchesJson6902"`
		Merged  []string `json:"patchesStrategicMerge"`
	}
	_ = yaml.Unmarshal(d.text, &k) // errors in it are for kustomize to report
	for _, p := range append(k.Patches, k.JSON...) {
		paths = append(paths, p.Path)
	}
	return append(paths, k.Merged...)
}
