package manifest

import (
	"maps"
	"reflect"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/internal/spelling"
)

// This file suggests a correction for an unknown field in a manifest.

// kinds has the Go type of each supported kind.
var kinds = map[string]reflect.Type{
	v1alpha1.Kind: reflect.TypeFor[v1alpha1.EgressRoute](), "Pod": reflect.TypeFor[corev1.Pod](),
	"Namespace": reflect.TypeFor[corev1.Namespace](), "Node": reflect.TypeFor[corev1.Node](),
	"Service": reflect.TypeFor[corev1.Service](), "EndpointSlice": reflect.TypeFor[discoveryv1.EndpointSlice](),
}

// synonyms maps other tools' field names to Sallyport's. They are too different for a match by spelling.
var synonyms = map[string]string{
	"hostname": "host", "hostnames": "host", "fqdn": "host", "fqdns": "host", "domain": "host", "dnsname": "host", "matchname": "host", "matchpattern": "host",
}

// suggestField returns the known field that is spelt most like the unknown last element of the path, or "". The path is like
// "spec.destinations[0].hots", and starts at the type typ.
func suggestField(typ reflect.Type, path string) string {
	names := strings.Split(path, ".")
	last := len(names) - 1
	for _, name := range names[:last] {
		name, _, _ = strings.Cut(name, "[")
		fieldType, known := fields(typ)[name]
		if !known {
			return ""
		}
		typ = fieldType
	}
	var known []string
	for name := range fields(typ) {
		known = append(known, name)
	}
	slices.Sort(known)
	if meant := synonyms[strings.ToLower(names[last])]; slices.Contains(known, meant) {
		return meant
	}
	return spelling.Nearest(names[last], known)
}

// fields returns the JSON fields of a struct type or, for a slice, of its elements.
func fields(typ reflect.Type) map[string]reflect.Type {
	for typ.Kind() == reflect.Pointer || typ.Kind() == reflect.Slice {
		typ = typ.Elem()
	}
	all := map[string]reflect.Type{}
	if typ.Kind() != reflect.Struct {
		return all
	}
	for f := range typ.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch {
		case name != "" && name != "-":
			all[name] = f.Type
		case f.Anonymous:
			maps.Copy(all, fields(f.Type))
		}
	}
	return all
}
