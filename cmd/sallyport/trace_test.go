package main

import (
	"strings"
	"testing"

	"github.com/sallyport/sallyport/host/trace"
)

func TestATraceEndsInItsNotes(t *testing.T) {
	well := trace.Step{Name: "pod", Verdict: trace.OK, Found: "is there"}
	dead := trace.Step{Name: "connections", Verdict: trace.Note, Found: "none was answered", Cure: "see the partner"}
	for want, steps := range map[string][]trace.Step{
		"\nNothing is wrong.\n": {well},
		"\nNo step is wrong, but read the notes:\n  step 2, connections: none was answered: see the partner\n": {well, dead},
	} {
		var out strings.Builder
		printTrace(&out, trace.Report{Destination: "203.0.113.9:443 tcp", Complete: true, Steps: steps})
		if !strings.HasSuffix(out.String(), want) {
			t.Errorf("want the end %q:\n%s", want, out.String())
		}
	}
}

func TestATraceSaysWhatItHasNotSeen(t *testing.T) {
	for _, step := range []trace.Step{{Verdict: trace.OK}, {Verdict: trace.Note, Cure: "reconnect"}} {
		var out strings.Builder
		printTrace(&out, trace.Report{Destination: "203.0.113.9:443 tcp", Complete: true, Steps: []trace.Step{step}, WhyUnproven: "add --probe"})
		if text := out.String(); !strings.HasSuffix(text, "o working connection was seen: add --probe.\n") || strings.Contains(text, "Nothing is wrong") {
			t.Error(text)
		}
	}
}
