package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
)

// breaksDir has patches that each break a promise. Every invariant of docs/design.md needs one. A patch names the tests
// that go red for it: "Promise: TEXT", then "Red: PACKAGE TEST: MESSAGE" once or more, then the patch.
// MESSAGE is a part of the message with which the test must fail. A test that fails in its set-up has another one.
const breaksDir = "e2e/checks/breaks"

const redSyntax = "Red: ./package TestName: a part of its failure message"

// fault is a deliberate one.
type fault struct {
	file    string
	promise string
	red     []redTest
	diff    string
}

// redTest is a test that a fault must fail, with a part of its failure message.
type redTest struct{ pkg, test, message string }

func readFault(file string) (fault, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return fault{}, err
	}
	f := fault{file: file}
	head, diff, _ := strings.Cut(string(text), "\ndiff --git ")
	f.diff = diff
	for line := range strings.Lines(head) {
		switch key, value, _ := strings.Cut(strings.TrimSpace(line), ": "); key {
		case "Promise":
			f.promise = value
		case "Red":
			where, message, _ := strings.Cut(value, ": ")
			pkg, test, ok := strings.Cut(where, " ")
			if !ok || message == "" {
				return f, fmt.Errorf("%s: %q: write %q", file, line, redSyntax)
			}
			f.red = append(f.red, redTest{pkg, test, message})
		}
	}
	if f.promise == "" || len(f.red) == 0 || f.diff == "" {
		return f, fmt.Errorf("%s: a line \"Promise: …\" and one %q come before the line \"diff --git\"", file, redSyntax)
	}
	return f, nil
}

func readFaults(names []string) (all []fault, err error) {
	files, err := filepath.Glob(filepath.Join(breaksDir, "*.patch"))
	if err != nil {
		return nil, err
	}
	if len(names) > 0 {
		files = nil
		for _, n := range names {
			files = append(files, filepath.Join(breaksDir, n+".patch"))
		}
	}
	for _, file := range files {
		f, err := readFault(file)
		if err != nil {
			return nil, err
		}
		all = append(all, f)
	}
	return all, nil
}

func breaksCommand() *cobra.Command {
	return &cobra.Command{
		Use: "breaks [NAME...]", Short: "Break each promise on purpose, and see the tests go red",
		RunE: func(cmd *cobra.Command, names []string) error {
			faults, err := readFaults(names)
			if err != nil {
				return err
			}
			copied, err := os.MkdirTemp("", "sallyport-breaks-")
			if err != nil {
				return err
			}
			defer os.RemoveAll(copied)
			if err := copyTree(copied); err != nil {
				return err
			}
			if err := os.Chdir(copied); err != nil {
				return err
			}
			// The labs must build the patched program.
			if err := os.Unsetenv("SALLYPORT_BIN"); err != nil {
				return err
			}
			unseen := 0
			for _, f := range faults {
				seen, err := f.seen(cmd.Context(), os.Stdout)
				if err != nil { // the others may say something all the same
					fmt.Println(err)
				}
				if cmd.Context().Err() != nil {
					return cmd.Context().Err()
				}
				if !seen {
					unseen++
				}
			}
			fmt.Printf("%d of %d faults were found\n", len(faults)-unseen, len(faults))
			if unseen > 0 {
				return errRed
			}
			return nil
		},
	}
}

// copyTree copies what git knows of the working tree. The copy shares the history, from which tests build the releases.
func copyTree(to string) error {
	c := exec.Command("sh", "-c", `git clone -q --shared --no-checkout . "$0" &&
		git ls-files -z --cached --others --exclude-standard | tar --null --ignore-failed-read -T - -cf - | tar -xf - -C "$0"`, to)
	if out, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("copy the tree: %w: %s", err, out)
	}
	return nil
}

// seen applies the patch to the working directory, runs the tests that must fail, and takes the patch back.
func (f fault) seen(ctx context.Context, out io.Writer) (bool, error) {
	restore, err := f.saveFiles()
	if err != nil {
		return false, err
	}
	if err := f.apply(); err != nil {
		return false, err
	}
	all := true
	for _, t := range f.red {
		var said strings.Builder
		r, err := goTest(ctx, &said, []string{"-vet=off", "-count=1", "-run=^" + t.test + "$", t.pkg})
		switch {
		case err == nil && t.failedIn(r):
			fmt.Fprintf(out, "%-45s %s %s: red, as it should be\n", f.promise, t.pkg, t.test)
			continue
		case err != nil:
			fmt.Fprintln(&said, err)
		}
		all = false
		fmt.Fprintf(out, "%-45s %s %s: NOT FOUND: %s expects a failure with %q\n%s", f.promise, t.pkg, t.test, f.file, t.message, said.String())
	}
	return all, restore()
}

// failedIn reports whether the test failed with its message. A wait's report of its progress is no failure message.
func (t redTest) failedIn(r *results) bool {
	for _, f := range r.failed {
		for line := range strings.Lines(f.said) {
			if strings.Contains(line, t.message) && !waits.MatchString(line) {
				return true
			}
		}
	}
	return false
}

var patchedFile = regexp.MustCompile(`(?m)^--- a/(\S+)`)

// saveFiles returns a function that restores the patched files. Without its context, a patch cannot be reversed reliably.
func (f fault) saveFiles() (restore func() error, err error) {
	saved := map[string][]byte{}
	for _, found := range patchedFile.FindAllStringSubmatch(f.diff, -1) {
		if saved[found[1]], err = os.ReadFile(found[1]); err != nil {
			return nil, err
		}
	}
	return func() (err error) {
		for file, text := range saved {
			err = errors.Join(err, os.WriteFile(file, text, 0o644))
		}
		return err
	}, nil
}

var removedLine = regexp.MustCompile(`\n-[^-]`)

// apply runs git apply, which uses as much of the context as still matches. The lines that a hunk removes are enough to
// find its place. A hunk that only adds lines needs one line of context on each side.
func (f fault) apply(args ...string) error {
	leastContext := "-C0"
	for _, hunk := range strings.Split(f.diff, "\n@@ ")[1:] {
		if !removedLine.MatchString(hunk) {
			leastContext = "-C1"
		}
	}
	args = append(args, leastContext, f.file)
	c := exec.Command("git", append([]string{"apply"}, args...)...)
	if out, err := c.CombinedOutput(); err != nil {
		return fmt.Errorf("git apply %s: %w: %s", strings.Join(args, " "), err, out)
	}
	return nil
}
