package lastview

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestAFileIsAProblemUntilItIsSaved(t *testing.T) {
	for _, save := range []func(string, ...[]byte) error{Replace, ReplaceUnsynced} {
		dir := filepath.Join(t.TempDir(), "state")
		file := filepath.Join(dir, "agent-names.json")
		err := save(file)
		if got := Problems(dir + "/"); !Unsaved(file) || len(got) != 1 || !strings.Contains(got[0].String(), file+": --state-dir: cannot be saved (no such file or directory)") {
			t.Errorf("the problems of a failed save (%v) are %v", err, got)
		}
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := save(file); Unsaved(file) || len(Problems(dir)) > 0 {
			t.Errorf("the problem outlasts a save: %v", err)
		}
	}
}
