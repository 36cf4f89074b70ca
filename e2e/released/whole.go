package released

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"testing"
)

// Whole demands that all that a release has written, as JSON, is in what today's product makes
// of it. What is zero may be left out.
func Whole(t *testing.T, before, now []byte) {
	t.Helper()
	var a, b any
	for text, v := range map[*[]byte]*any{&before: &a, &now: &b} {
		d := json.NewDecoder(bytes.NewReader(*text))
		d.UseNumber()
		if err := d.Decode(v); err != nil {
			t.Fatalf("%v: %.200q", err, *text)
		}
	}
	lost(a, b, "", func(path string, was, is any) { t.Errorf("%s was %v, and is read as %v", path, was, is) })
}

func lost(before, now any, path string, report func(path string, was, is any)) {
	switch was := before.(type) {
	case map[string]any:
		is, _ := now.(map[string]any)
		for name, v := range was {
			lost(v, is[name], path+"."+name, report)
		}
	case []any:
		is, _ := now.([]any)
		for i, v := range was {
			var other any
			if i < len(is) {
				other = is[i]
			}
			lost(v, other, fmt.Sprintf("%s[%d]", path, i), report)
		}
		if len(is) > len(was) {
			report(path, before, now)
		}
	default:
		zero := before == nil || before == "" || before == false || before == json.Number("0") || before == "0001-01-01T00:00:00Z"
		if !reflect.DeepEqual(before, now) && (!zero || now != nil) {
			report(path, before, now)
		}
	}
}
