package released

import (
	"fmt"
	"reflect"
	"strings"
)

// Values lists the content of a struct: a line for each field, or for each element of a field that is a slice.
// It leaves out zero values, so a new field changes no list. It ignores JSON tags, so it shows what a reader has lost.
func Values(object any) (lines []string) {
	for field, value := range reflect.ValueOf(object).Fields() {
		switch {
		case !field.IsExported() || value.IsZero():
		case value.Kind() == reflect.Slice:
			for i := range value.Len() {
				lines = append(lines, fmt.Sprintf("%s[%03d] %s", field.Name, i, describe(value.Index(i))))
			}
		default:
			lines = append(lines, field.Name+" "+describe(value))
		}
	}
	return lines
}

func describe(v reflect.Value) string {
	var parts []string
	switch _, prints := v.Interface().(fmt.Stringer); {
	case v.Kind() == reflect.Pointer:
		return describe(v.Elem())
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			parts = append(parts, describe(v.Index(i)))
		}
		return "[" + strings.Join(parts, " ") + "]"
	case v.Kind() == reflect.Struct && !(prints && isStandard(v.Type())):
		for field, value := range v.Fields() {
			switch {
			case !field.IsExported() || value.IsZero():
			case field.Anonymous && value.Kind() == reflect.Struct: // grouping fields in an embedded struct changes no list
				inner := describe(value)
				parts = append(parts, inner[1:len(inner)-1])
			default:
				parts = append(parts, field.Name+":"+describe(value))
			}
		}
		return "{" + strings.Join(parts, " ") + "}"
	}
	return fmt.Sprint(v.Interface())
}

// isStandard reports whether the type is from Go's standard library. The String method of another type may omit fields.
func isStandard(t reflect.Type) bool { return !strings.Contains(t.PkgPath(), ".") }
