package main

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
)

func TestAFullRunRewritesThePageAndDescribesTheMachineOnce(t *testing.T) {
	text, err := os.ReadFile("../../../../" + benchmarkFile)
	if err != nil {
		t.Fatal(err)
	}
	page := string(text)
	for _, s := range sections {
		if slices.Contains(printedOnly, s.name) {
			continue
		}
		m := measurement{section: s.name, tables: "figures", command: "bin/bench", machine: "an abacus", fullRun: true}
		if page, err = m.into(page); err != nil {
			t.Fatal(err)
		}
	}
	if strings.Count(page, "an abacus") != 1 || strings.Contains(page, "---:") {
		t.Errorf("want the machine once, and no table of the earlier run:\n%s", page)
	}
}

func TestATableSaysHowItsRunDiffered(t *testing.T) {
	page := func(figures string) string {
		return strings.Join([]string{opening("machine"), "old", closing("machine"), opening("idle"), figures, closing("idle")}, "\n")
	}
	for _, c := range []struct{ command, machine, caption string }{
		{"bin/bench idle", "old", ""},
		{"bin/bench idle --trials 1", "old", "`bin/bench idle --trials 1`\n\n"},
		{"bin/bench idle", "new", "`bin/bench idle`, on another machine: new\n\n"},
	} {
		got, err := measurement{section: "idle", tables: "figures", command: c.command, machine: c.machine}.into(page(""))
		if want := page(c.caption + "figures"); err != nil || got != want {
			t.Errorf("got %q and %v, want %q", got, err, want)
		}
	}
}

func TestDetailsStayOutOfThePage(t *testing.T) {
	measured := table([][]string{{"fault"}, {"`SIGSTOP`"}, {"crash"}}) + "\n" + table([][]string{{"labs rebuilt"}, {"4"}})
	if got, want := withoutDetails("peers", measured), "| fault |\n| --- |\n| crash |"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestTheReadmeHasTheFiguresOfThePage(t *testing.T) {
	readme, err1 := os.ReadFile("../../../../" + readmeFile)
	page, err2 := os.ReadFile("../../../../" + benchmarkFile)
	want, err3 := withHeadline(string(readme), string(page))
	if err := errors.Join(err1, err2, err3); err != nil || string(readme) != want {
		t.Errorf("%v: the README should say\n%s", err, headlinePattern.FindString(want))
	}
}
