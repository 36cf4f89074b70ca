package savedview

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/internal/atomicfile"
)

func TestAFileIsAProblemUntilItIsSaved(t *testing.T) {
	for _, save := range []func(string, os.FileMode, ...[]byte) error{atomicfile.Write, atomicfile.WriteUnsynced} {
		dir := filepath.Join(t.TempDir(), "state")
		file := filepath.Join(dir, "agent-names.json")
		err := save(file, 0o600)
		if got := Problems(dir + "/"); !atomicfile.Failed(file) || len(got) != 1 || !strings.Contains(got[0].String(), file+": --state-dir: cannot be saved (no such file or directory)") {
			t.Errorf("the problems of a failed save (%v) are %v", err, got)
		}
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := save(file, 0o600); atomicfile.Failed(file) || len(Problems(dir)) > 0 {
			t.Errorf("the problem outlasts a save: %v", err)
		}
	}
}
