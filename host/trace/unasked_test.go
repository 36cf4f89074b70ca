package trace

import (
	"slices"
	"testing"
)

func TestUnaskedSteps(t *testing.T) {
	report := func(verdicts map[string]Verdict, upTo string) Report {
		var r Report
		for _, name := range Steps[:slices.Index(Steps, upTo)+1] {
			v := verdicts[name]
			if v == "" {
				v = OK
			}
			r.Steps = append(r.Steps, Step{Name: name, Verdict: v})
		}
		return r
	}
	for _, c := range []struct {
		name string
		r    Report
		want []string
	}{
		{"all is asked", report(nil, "connections"), nil},
		{"one on the way", report(map[string]Verdict{"mtu": Unknown}, "reply"), []string{"mtu"}},
		{"the walk ends", report(map[string]Verdict{"reply route": Unknown}, "reply route"), []string{"reply route", "reply", "impaired", "connections"}},
		{"it ends, and a probe was made", func() Report {
			r := report(map[string]Verdict{"reply": Unknown}, "reply")
			r.Steps = append(r.Steps, Step{Name: "probe", Verdict: OK})
			return r
		}(), []string{"reply", "impaired", "connections"}},
	} {
		if got := c.r.Unchecked(); !slices.Equal(got, c.want) {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}
