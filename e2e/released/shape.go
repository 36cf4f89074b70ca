package released

import (
	"encoding"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Fields are those that a type has in JSON, one a line, with what kind of value each has.
func Fields(prefix string, t reflect.Type) []string {
	var lines []string
	fields(t, "", func(path, kind string) { lines = append(lines, prefix+" "+path+" "+kind) })
	return lines
}

func fields(t reflect.Type, path string, visit func(path, kind string)) {
	text, raw := reflect.TypeFor[encoding.TextMarshaler](), reflect.TypeFor[json.Marshaler]()
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch kind := t.Kind(); {
	case t.Implements(text):
		visit(path, "string")
	case t.Implements(raw):
		visit(path, "any")
	case kind == reflect.Slice:
		fields(t.Elem(), path+"[]", visit)
	case kind == reflect.Map:
		fields(t.Elem(), path+"{}", visit)
	case kind == reflect.Struct:
		for f := range t.Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			switch {
			case name == "-" || !f.IsExported():
			case name == "" && f.Anonymous:
				fields(f.Type, path, visit)
			default:
				if name == "" {
					name = f.Name
				}
				fields(f.Type, strings.TrimPrefix(path+"."+name, "."), visit)
			}
		}
	case kind == reflect.String:
		visit(path, "string")
	case kind == reflect.Bool:
		visit(path, "bool")
	default:
		visit(path, "number")
	}
}

// Schema lists what a JSON schema takes: each path with its types, its default, and its
// values where it names them.
func Schema(root map[string]any) []string {
	var lines []string
	var walk func(s map[string]any, path string)
	walk = func(s map[string]any, path string) {
		if ref, ok := s["$ref"].(string); ok {
			definitions, _ := root["definitions"].(map[string]any)
			s, _ = definitions[strings.TrimPrefix(ref, "#/definitions/")].(map[string]any)
		}
		types, several := s["type"].([]any)
		if !several && s["type"] != nil {
			types = []any{s["type"]}
		}
		for _, one := range types {
			if path != "" {
				lines = append(lines, fmt.Sprintf("%s takes %v", path, one))
			}
		}
		values, _ := s["enum"].([]any)
		for _, v := range values {
			lines = append(lines, fmt.Sprintf("%s may be %v", path, v))
		}
		if v, has := s["default"]; has {
			lines = append(lines, fmt.Sprintf("%s is %v by default", path, v))
		}
		if items, ok := s["items"].(map[string]any); ok {
			walk(items, path+"[]")
		}
		if more, ok := s["additionalProperties"].(map[string]any); ok {
			walk(more, path+"{}")
		}
		properties, _ := s["properties"].(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(properties)) {
			if below, ok := properties[name].(map[string]any); ok {
				walk(below, strings.TrimPrefix(path+"."+name, "."))
			}
		}
	}
	walk(root, "")
	return lines
}
