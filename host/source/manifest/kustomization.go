package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"sigs.k8s.io/yaml"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/safefile"
	"github.com/sallyport/sallyport/internal/spelling"
)

// This file reads one kustomization.yaml. A mistake in it hides which files are patches and what the build changes, so it causes
// false problems in other files.

var kustomizationNames = []string{"kustomization.yaml", "kustomization.yml", "Kustomization"}

// kustomizationFields are the fields whose misspelling is reported. Other unknown fields may be those of a later kustomize.
var kustomizationFields = []string{
	"resources", "bases", "components", "namePrefix", "nameSuffix", "namespace", "labels", "commonLabels", "commonAnnotations",
	"replacements", "transformers", "patches", "patchesJson6902", "patchesStrategicMerge",
}

// readKustomization returns nil if the directory has none.
func readKustomization(dir string) *kustomization {
	for _, name := range kustomizationNames {
		k := &kustomization{file: filepath.Join(dir, name)}
		text, err := safefile.Read(k.file, MostFile)
		if err != nil {
			continue
		}
		if line, cause := k.parse(decode(text)); cause != "" && !isUnrendered(text) {
			p := cluster.FileUnreadable.On(cluster.Object{Name: k.file}, "kustomize cannot build this file: "+cause)
			k.mistake = new(p.In(k.file, line))
		}
		return k
	}
	return nil
}

// parse returns the line and the cause of a mistake. Like kustomize, it reads only the first document, allows a repeated key,
// and ignores the case of keys.
func (k *kustomization) parse(text []byte) (line int, cause string) {
	documents := split(text)
	if len(documents) == 0 {
		return 0, "it is empty: list the manifests under resources"
	}
	d := documents[0]
	if bytes.IndexByte(d.text, 0) >= 0 {
		return 0, "the text has NUL bytes, as in UTF-16 without a byte order mark: save it as UTF-8"
	}
	if d.tooLarge() || d.aliasBytes() > MostAliasBytes {
		return 0, ""
	}
	raw, err := yaml.YAMLToJSON(d.text)
	if err != nil {
		if line, cause = diagnoseText(d.text); line == 0 {
			line, cause = locateYAMLError(d.text, err)
		}
		return d.line + line - 1, cause
	}
	var fields map[string]any
	if json.Unmarshal(raw, &fields) != nil {
		return d.line, "it has no fields: list the manifests under resources"
	}
	if wrong := new(json.UnmarshalTypeError); errors.As(json.Unmarshal(raw, k), &wrong) {
		name, _, _ := strings.Cut(wrong.Field, ".")
		name = kustomizationField(name)
		return d.lineOf(name), fmt.Sprintf("%s has a value of the wrong type (%s): correct it", name, wrong.Value)
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		if meant := kustomizationField(name); meant != "" && !strings.EqualFold(meant, name) {
			return d.lineOf(name), fmt.Sprintf("unknown field %q: write %s", name, meant)
		}
	}
	return 0, ""
}

// kustomizationField returns the field that the name resembles, or "".
func kustomizationField(name string) string {
	if i := slices.IndexFunc(kustomizationFields, func(field string) bool { return strings.EqualFold(field, name) }); i >= 0 {
		return kustomizationFields[i]
	}
	return spelling.Nearest(name, kustomizationFields)
}
