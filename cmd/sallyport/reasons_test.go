package main

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/doctor"
)

var (
	namesATool = regexp.MustCompile("`(kubectl )?(sallyport )?(status|doctor)`")
	// namesAReason matches "reports `NoAgent`", "the problem `NoAgent`", "the note `OneFamily`" and "no `WrongKey` problem".
	namesAReason = regexp.MustCompile("\\b(?:reports|problem|note) `([A-Z][a-z][A-Za-z]*)`|`([A-Z][a-z][A-Za-z]*)` (?:problem|note)\\b")
)

// reasonsOfTheManual returns the reasons that users are told to look for, each with a page that says so.
func reasonsOfTheManual(t *testing.T) map[string]string {
	t.Helper()
	pages := map[string]string{}
	for _, pattern := range []string{"README.md", "docs/*.md", "docs/*/*.md", "charts/*/*.md"} {
		files, err := filepath.Glob("../../" + pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			for line := range strings.Lines(page(t, file)) {
				if !namesATool.MatchString(line) {
					continue
				}
				for _, m := range namesAReason.FindAllStringSubmatch(line, -1) {
					pages[m[1]+m[2]] = file
				}
			}
		}
	}
	if len(pages) < 5 {
		t.Fatalf("the manual's sentences name only %v", pages)
	}
	for _, reason := range entries(t, "Problems") {
		pages[reason] = troubleshootingPage
	}
	for _, m := range regexp.MustCompile(`(?m)^### (\w+)$`).FindAllStringSubmatch(page(t, problemsPage), -1) {
		pages[m[1]] = problemsPage
	}
	return pages
}

func TestEveryReasonOfTheManualIsPrinted(t *testing.T) {
	declared := constants(t, "../../cluster", "Reason")
	var problems []cluster.Problem
	for reason, file := range reasonsOfTheManual(t) {
		if !slices.Contains(declared, reason) {
			t.Errorf("%s tells users to look for %s, which is no problem's reason", file, reason)
		}
		problems = append(problems, cluster.Problem{Object: cluster.KindNode.Named("n1"), Reason: cluster.Reason(reason), Message: "is wrong"})
	}
	for tool, show := range map[string]func(w *strings.Builder, p []cluster.Problem){
		"status": func(w *strings.Builder, p []cluster.Problem) {
			s := wellGateway()
			s.Problems = p
			printStatus(w, s, time.Now())
		},
		"status, as a note": func(w *strings.Builder, p []cluster.Problem) {
			s := wellGateway()
			s.Notes = p
			printStatus(w, s, time.Now())
		},
		"status of a cluster": func(w *strings.Builder, p []cluster.Problem) {
			printOverview(w, survey.Overview{Problems: p}, false, time.Now())
		},
		"doctor": func(w *strings.Builder, p []cluster.Problem) {
			printDoctor(w, doctor.Examine([]doctor.Host{{Program: "agent", Live: true, Problems: p}}, nil), false)
		},
	} {
		var together strings.Builder // more than a summary has room for
		show(&together, problems)
		for _, p := range problems {
			var alone strings.Builder
			show(&alone, []cluster.Problem{p})
			if want := "[" + string(p.Reason) + "] Node n1: is wrong"; !strings.Contains(alone.String(), want) || !strings.Contains(together.String(), want) {
				t.Errorf("%s does not print %s", tool, p.Reason)
			}
		}
	}
}
