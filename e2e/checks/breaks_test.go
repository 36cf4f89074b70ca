package main

import (
	"errors"
	"io"
	"os"
	"testing"
)

func TestABreakSurvivesChangedContext(t *testing.T) {
	const (
		head    = "diff --git a/f b/f\n--- a/f\n+++ b/f\n"
		removes = head + "@@ -2,5 +2,4 @@\n a\n b\n-guard\n c\n d\n"
		adds    = head + "@@ -2,4 +2,5 @@\n a\n b\n+return\n c\n d\n"
	)
	for _, c := range []struct{ what, diff, file, want string }{
		{"all context has changed", removes, "1\n2\n3\n4\n5\nguard\n6\n", "1\n2\n3\n4\n5\n6\n"},
		{"the removed line is gone", removes, "1\na\nb\nc\nd\n", ""},
		{"the outer context has changed", adds, "1\nb\nc\n2\n", "1\nb\nreturn\nc\n2\n"},
		{"the added line has no place", adds, "1\n2\n3\n4\n5\n", ""},
	} {
		t.Run(c.what, func(t *testing.T) {
			t.Chdir(t.TempDir())
			if err := errors.Join(os.WriteFile("f", []byte(c.file), 0o600), os.WriteFile("patch", []byte(c.diff), 0o600)); err != nil {
				t.Fatal(err)
			}
			f := fault{file: "patch", diff: c.diff}
			if _, err := f.seen(t.Context(), io.Discard); (err == nil) != (c.want != "") {
				t.Fatalf("got the error %v, want the file %q", err, c.want)
			}
			if got, _ := os.ReadFile("f"); string(got) != c.file {
				t.Fatalf("the restored file is %q, want %q", got, c.file)
			}
			if f.apply() != nil {
				return
			}
			if got, _ := os.ReadFile("f"); string(got) != c.want {
				t.Errorf("the patched file is %q, want %q", got, c.want)
			}
		})
	}
}

// Without the history, a test that needs a release's program skips, and finds no break.
func TestTheCopyHasTheWorkingTreeAndTheHistory(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("COPY", t.TempDir())
	sh(t, `git init -q && echo released > f && git add f &&
		git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -qm release && echo edited > f`)
	if err := copyTree(os.Getenv("COPY")); err != nil {
		t.Fatal(err)
	}
	sh(t, `test "$(cat "$COPY/f")" = edited`)
	sh(t, `test "$(git -C "$COPY" show "$(git rev-parse HEAD):f")" = released`)
}
