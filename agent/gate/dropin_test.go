package gate

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Cilium renames the copy. libcni then appends the drop-in to Cilium's own list, and pods still wait.
func TestPodsWaitBesideAnExclusiveCilium(t *testing.T) {
	c := host(t)
	list := filepath.Join(c.ConfDir, "05-cilium.conflist")
	write(t, list, `{"cniVersion": "0.3.1", "name": "cilium", "plugins": [{"type": "cilium-cni"}]}`)
	write(t, filepath.Join(c.BinDir, "cilium-cni"), "")
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		exclusive := func() string {
			for range 200 {
				_ = os.Rename(filepath.Join(c.ConfDir, File), filepath.Join(c.ConfDir, File+renamedSuffix))
				pass(time.Second)
			}
			return fmt.Sprint(g.Problems())
		}
		open(t, g)
		if said := exclusive(); !strings.Contains(said, "has not used") {
			t.Errorf("before the runtime has used the drop-in, the problems are %s", said)
		}
		var link Link
		if err := json.Unmarshal([]byte(read(t, filepath.Join(c.ConfDir, "cilium", "sallyport.conf"))), &link); err != nil || link.Type != Plugin {
			t.Fatalf("the drop-in has %+v: %v", link, err)
		}
		if err := link.Admit(Newcomer{}); err != nil {
			t.Errorf("with the rules in place: %v", err)
		}
		if said := exclusive(); said != "[]" {
			t.Errorf("after the runtime has used the drop-in, the problems are %s", said)
		}
		if err := g.mark.clear(); err != nil { // as a boot does
			t.Fatal(err)
		}
		if link.Admit(Newcomer{}) == nil {
			t.Error("a pod starts before the rules are in place")
		}
	})
	_ = os.Rename(filepath.Join(c.ConfDir, File), filepath.Join(c.ConfDir, File+renamedSuffix))
	if !New(c, slog.Default()).Closed() {
		t.Error("the next agent trusts the pods' addresses from before the boot")
	}
	if err := CheckAbsent(c.ConfDir, c.RunDir); err == nil || !strings.Contains(err.Error(), dropInFile) {
		t.Errorf("with only the drop-in: %v", err)
	}
	if err := Remove(c.ConfDir, c.BinDir, c.RunDir); err != nil {
		t.Fatal(err)
	}
	if left := names(t, c.ConfDir); left != "05-cilium.conflist 10-cluster.conflist" {
		t.Errorf("after the removal: %s", left)
	}
}

// containerd watches only the configuration directory itself. If it reloads before the drop-in is gone, it keeps
// starting the removed plugin, and no pod starts.
func TestTheDropInIsRemovedBeforeTheRuntimeReloads(t *testing.T) {
	c := host(t)
	dir := filepath.Join(c.ConfDir, "cilium")
	watch, err := unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC)
	if err := errors.Join(err, os.Mkdir(dir, 0o755)); err != nil {
		t.Fatal(err)
	}
	defer unix.Close(watch)
	for _, file := range []string{filepath.Join(dir, dropInFile), filepath.Join(dir, "other.conf"), filepath.Join(c.ConfDir, File+renamedSuffix)} {
		write(t, file, "{}")
		if _, err := unix.InotifyAddWatch(watch, filepath.Dir(file), unix.IN_DELETE); err != nil {
			t.Fatal(err)
		}
	}
	if err := Remove(c.ConfDir, c.BinDir, c.RunDir); err != nil {
		t.Fatal(err)
	}
	events := make([]byte, 4096)
	if _, err := unix.Read(watch, events); err != nil {
		t.Fatal(err)
	}
	if _, after, _ := bytes.Cut(events, []byte(dropInFile+"\x00")); !bytes.Contains(after, []byte(File)) {
		t.Error("nothing in the configuration directory changes after the drop-in is removed")
	}
}
