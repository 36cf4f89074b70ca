package manifest

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation/field"
	kjson "sigs.k8s.io/json"
)

// wrongType turns err, from decoding the JSON raw into the given type, into an error for the author of the YAML: which value is
// the first of the wrong type, and what to write there.
func wrongType(of reflect.Type, raw []byte, err error) *field.Error {
	var v any
	if kjson.UnmarshalCaseSensitivePreserveInts(raw, &v) == nil {
		if at, what := findMismatch(of, v, ""); what != "" {
			return &field.Error{Type: field.ErrorTypeTypeInvalid, Field: at, Detail: what}
		}
	}
	return &field.Error{Type: field.ErrorTypeTypeInvalid, Detail: err.Error() + ": correct it"}
}

// findMismatch returns the path of the first value in v that does not fit its type, and a message (what). The message is "" if
// all values fit.
func findMismatch(t reflect.Type, v any, path string) (at, what string) {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if v == nil {
		return "", ""
	}
	if unmarshaler, is := reflect.New(t).Interface().(json.Unmarshaler); is {
		text, err := json.Marshal(v)
		if err == nil {
			err = unmarshaler.UnmarshalJSON(text)
		}
		if err != nil {
			return path, err.Error() + ": correct it"
		}
		return "", ""
	}
	var wants string
	switch t.Kind() {
	case reflect.Struct, reflect.Map:
		if m, ok := v.(map[string]any); ok {
			fieldTypes := fields(t)
			for _, name := range slices.Sorted(maps.Keys(m)) {
				of, known := fieldTypes[name]
				if t.Kind() == reflect.Map {
					of, known = t.Elem(), true
				}
				if !known {
					continue
				}
				if at, what = findMismatch(of, m[name], strings.TrimPrefix(path+"."+name, ".")); what != "" {
					return at, what
				}
			}
			return "", ""
		}
		wants = "a map is"
	case reflect.Slice:
		if list, ok := v.([]any); ok {
			for i, one := range list {
				if at, what = findMismatch(t.Elem(), one, fmt.Sprintf("%s[%d]", path, i)); what != "" {
					return at, what
				}
			}
			return "", ""
		}
		wants = "a list is"
	case reflect.String:
		if _, ok := v.(string); ok {
			return "", ""
		}
		if cure := suggestText(path, v); cure != "" {
			return path, fmt.Sprintf("is %s where a string is expected: %s", kindOf(v), cure)
		}
		return path, fmt.Sprintf("is %s where a string is expected: write it in quotes, which values such as y, no and 1 need", kindOf(v))
	case reflect.Bool:
		if _, ok := v.(bool); ok {
			return "", ""
		}
		wants = "true or false is"
	default:
		if _, hasPoint := v.(float64); hasPoint && reflect.Zero(t).CanInt() {
			return path, "is not a whole number: write digits only, without a decimal point"
		}
		if _, ok := v.(string); !ok && kindOf(v) == "a number" {
			return "", ""
		}
		wants = "a number is"
	}
	cure := "correct it"
	if text := suggestValue(t, v); text != "" {
		cure = "write " + text
	}
	return path, fmt.Sprintf("is %s where %s expected: %s", kindOf(v), wants, cure)
}

// suggestText returns advice for a list or a map that stands where a string is expected. For any other value it returns "".
func suggestText(path string, v any) string {
	switch v := v.(type) {
	case []any:
		if path == "spec.vip" {
			return "write one address, or rename the field to vips, which takes one address of each family"
		}
		return "write one value, without [ ] or a leading -"
	case map[string]any:
		for name, value := range v {
			if text, is := value.(string); is && len(v) == 1 {
				return fmt.Sprintf("write just %.64q, without %.64s:", text, name)
			}
		}
		return "write one value, or put it in quotes if it contains { or a colon"
	}
	return ""
}

func kindOf(v any) string {
	switch v.(type) {
	case string:
		return "a string"
	case bool:
		return "true or false"
	case []any:
		return "a list"
	case map[string]any:
		return "a map"
	}
	return "a number"
}

// suggestValue returns how to write a scalar so that it fits the type, or "" if it knows no way. For a struct it uses
// the first field that accepts the value: an address becomes "cidr: ADDRESS".
func suggestValue(t reflect.Type, v any) string {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch text := fmt.Sprint(v); {
	case kindOf(v) != "a string" && kindOf(v) != "a number":
	case t.Kind() == reflect.Slice:
		if one := suggestValue(t.Elem(), v); one != "" {
			return "- " + one
		}
	case t.Kind() == reflect.Struct:
		for f := range t.Fields() {
			name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
			if _, what := findMismatch(f.Type, v, ""); name != "" && what == "" {
				return name + ": " + text
			}
		}
	case t.Kind() == reflect.String:
		return text
	case t.Kind() != reflect.Map && t.Kind() != reflect.Bool && kindOf(v) == "a string" && strings.Trim(text, "0123456789") == "" && text != "":
		return text + " without quotes"
	}
	return ""
}
