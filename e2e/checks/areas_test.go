package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func sh(t *testing.T, script string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v: %s", script, err, out)
	}
}

// stopper collects a run's output, and stops the run when a step prints the line "stop".
type stopper struct {
	said strings.Builder
	stop func()
}

func (s *stopper) Write(p []byte) (int, error) {
	if string(p) == "stop\n" {
		s.stop()
	}
	return s.said.Write(p)
}

func TestARunContinuesAfterAFailureAndAStop(t *testing.T) {
	t.Chdir(t.TempDir())
	const commit = "git add .; git -c user.name=a -c user.email=a@example.com -c commit.gpgsign=false commit -qm a"
	sh(t, "git init -q; mkdir bin; echo bin > .gitignore; "+commit)
	areas := []area{
		{Name: "one", Steps: []step{{Run: "printf {seed} >> bin/ran; [ {seed} = 1 ] || [ -e bin/fixed ]", Seeds: 2}}},
		{Name: "two", Steps: []step{
			{Run: "printf a >> bin/ran; trap 'exit 0' TERM; [ -e bin/fixed ] || sh -c 'echo stop; exec sleep 60'"},
			{Run: "printf b >> bin/ran"},
		}},
	}
	for _, c := range []struct{ before, ran, one, two string }{
		{"true", "01a", "FAILED   1 of 2", "stopped  0 of 2"},
		{"touch bin/fixed", "0ab", "ok       2 of 2 steps passed (1 in", "ok"},
		{"true", "", "ok", "ok"},
		{"echo 1 > source", "01ab", "ok", "ok"},
		{commit, "01ab", "ok", "ok"},
		{"echo 2 > source", "01ab", "ok", "ok"},
	} {
		sh(t, "rm -f bin/ran; "+c.before)
		runs, err := planAreas(areas, nil, "")
		if err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		out := &stopper{stop: stop}
		err = runAreas(ctx, out, runs, openJournal())
		stop()
		if ran, _ := os.ReadFile("bin/ran"); string(ran) != c.ran {
			t.Errorf("after %q, the steps %q ran, want %q", c.before, ran, c.ran)
		}
		lines := slices.Collect(strings.Lines(out.said.String()))
		end := lines[len(lines)-2:]
		if !strings.HasPrefix(end[0], "one      "+c.one) || !strings.HasPrefix(end[1], "two      "+c.two) || errors.Is(err, errRed) == (c.two == "ok") {
			t.Errorf("after %q, the run ends in %q with the error %v, want %q and %q", c.before, end, err, c.one, c.two)
		}
	}
}

func TestAFeatureSelectsTestsByNameOrFile(t *testing.T) {
	module(t, "func TestMain(m *testing.M) {}\nfunc TestABlock(t *testing.T) {}\nfunc TestOther(t *testing.T) {}\n")
	sh(t, `printf 'package sample\nfunc TestTenants(t *testing.T) {}' > blocks_test.go
printf '//go:build vm\n\npackage sample\nfunc TestVMBlock(t *testing.T) {}' > vm_test.go`)
	areas := []area{{Steps: []step{{Run: "{tests}", Tests: []string{"*"}, Batch: 2}, {Run: "fuzz"}}}}
	for feature, want := range map[string][]string{
		"":      {`'^(TestABlock|TestOther)\b'`, `'^(TestTenants)\b'`, "fuzz"},
		"Block": {`'^(TestABlock|TestTenants)\b'`},
	} {
		runs, err := planAreas(areas, nil, feature)
		if err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(runs[0].todo, want) {
			t.Errorf("%q selects %q, want %q", feature, runs[0].todo, want)
		}
	}
	if _, err := planAreas(areas, nil, "Typo"); err == nil {
		t.Error("a feature without tests is accepted")
	}
}

func TestAreasAndTestFilesNameEachOther(t *testing.T) {
	t.Chdir("../..")
	all, err := readAreas()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := planAreas(all, nil, ""); err != nil {
		t.Error(err)
	}
	for _, found := range leftToArea.FindAllStringSubmatch(testSources(t, "e2e")+testSources(t, "e2e/*"), -1) {
		if found[1] != "NAME" && !slices.Contains(areaNames(all), found[1]) { // NAME is in the summary of this package
			t.Errorf("a test says %q, but there is no such area", found[0])
		}
	}
}
