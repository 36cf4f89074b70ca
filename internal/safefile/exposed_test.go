package safefile

import (
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestWhatOthersMayReadIsExposed(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	top := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.Chmod(filepath.Dir(top), 0o755)) // the test's folders are its own
	dir, file, link := filepath.Join(top, "dir"), filepath.Join(top, "dir", "key"), filepath.Join(top, "link")
	must(os.Mkdir(dir, 0o755))
	must(os.WriteFile(file, nil, 0o600))
	must(os.Symlink(file, link))
	const others = 1234
	for _, c := range []struct {
		file, dir fs.FileMode
		group     int
		exposed   bool
	}{
		{0o600, 0o755, others, false}, {0o644, 0o755, 0, true}, {0o604, 0o755, 0, true},
		{0o640, 0o755, others, true}, {0o640, 0o755, 0, false}, // root's group is root
		{0o644, 0o700, 0, false}, {0o644, 0o750, others, true}, // who cannot enter the folder
	} {
		must(os.Chown(file, -1, c.group))
		must(os.Chown(dir, -1, c.group))
		must(os.Chmod(file, c.file))
		must(os.Chmod(dir, c.dir))
		if got := Exposed(link); got != c.exposed {
			t.Errorf("file %v in a folder %v, group %d: %t", c.file, c.dir, c.group, got)
		}
	}
	must(os.Chmod(file, 0o644))
	t.Setenv("KUBERNETES_SERVICE_HOST", "10.96.0.1")
	if Exposed(file) {
		t.Error("a container's Secret is nobody else's to read")
	}
}
