package safefile

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestOnlyPlainFilesAreRead(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(os.WriteFile(at("full"), []byte("12345678"), 0o600))
	must(os.WriteFile(at("larger"), []byte("123456789"), 0o600))
	must(os.WriteFile(at("endless"), nil, 0o600))
	must(os.Truncate(at("endless"), 1<<40))
	must(unix.Mkfifo(at("pipe"), 0o600))
	must(os.Symlink("pipe", at("link to a pipe")))
	must(os.Symlink("full", at("link")))
	must(os.Symlink(os.DevNull, at("device")))
	socket, err := net.Listen("unix", at("socket"))
	must(err)
	defer socket.Close()

	for name, want := range map[string]string{
		"full": "", "link": "", "larger": "more than 8 bytes", "endless": "more than 8 bytes",
		"pipe": "is a named pipe", "link to a pipe": "is a named pipe", "device": "is a device", "socket": "is a socket",
		".": "is a directory", "none": "no such file",
	} {
		text, err := Read(at(name), 8)
		switch {
		case want == "" && (err != nil || string(text) != "12345678"):
			t.Errorf("%s: %q, %v", name, text, err)
		case want != "" && (err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), at(name))):
			t.Errorf("%s: %v, want that it %s", name, err, want)
		}
	}
}

// Files of /proc say that they are empty.
func TestFilesWithoutASizeAreReadToTheirEnd(t *testing.T) {
	if text, err := Read("/proc/self/status", 1<<16); err != nil || len(text) == 0 {
		t.Errorf("%d bytes, %v", len(text), err)
	}
}
