package check

import (
	"bytes"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestASecretThatOthersCanReadIsNamed(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	dir := t.TempDir()
	if err := os.Chmod(filepath.Dir(dir), 0o755); err != nil { // the test's folders are its own
		t.Fatal(err)
	}
	file := filepath.Join(dir, "key")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if found := Exposed(file, ""); len(found) != 0 {
		t.Errorf("a file of its own: %v", found)
	}
	if err := os.Chmod(file, 0o644); err != nil {
		t.Fatal(err)
	}
	if found := Exposed(file, ""); len(found) != 1 || !strings.Contains(found[0].String(), "chmod 600 "+file) {
		t.Errorf("a file for all: %v", found)
	}
	var log bytes.Buffer
	WarnExposed(slog.New(slog.NewTextHandler(&log, nil)), file, "")
	if !strings.Contains(log.String(), "level=WARN") || strings.Count(log.String(), "msg=") != 1 {
		t.Error(log.String())
	}
}
