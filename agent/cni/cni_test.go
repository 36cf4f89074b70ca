package cni

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/atomicfile"
)

// host has the folders of a gate, with one configuration of a CNI's. They are on a disk, which /tmp often is not.
func host(t *testing.T) Config {
	t.Helper()
	return hostIn(t, "/var/tmp")
}

func hostIn(t *testing.T, parent string) Config {
	t.Helper()
	dir, err := os.MkdirTemp(parent, "sallyport-gate-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	c := Config{ConfDir: filepath.Join(dir, "net.d"), BinDir: filepath.Join(dir, "bin"), RunDir: filepath.Join(dir, "run"), Program: filepath.Join(dir, "plugin")}
	for _, d := range []string{c.ConfDir, c.BinDir} {
		if err := os.Mkdir(d, 0o755); err != nil {
			t.Fatal(err)
		}
	}
	write(t, c.Program, "one")
	write(t, filepath.Join(c.BinDir, "bridge"), "")
	write(t, filepath.Join(c.ConfDir, "10-cluster.conflist"), theirs)
	return c
}

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func names(t *testing.T, dir string) string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var all []string
	for _, e := range entries {
		all = append(all, e.Name())
	}
	return strings.Join(all, " ")
}

// run calls what with a gate that runs; pass lets so much time pass.
func run(t *testing.T, c Config, what func(g *Gate, pass func(time.Duration))) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		g := New(c, slog.New(slog.DiscardHandler))
		done := make(chan error)
		go func() { done <- g.Run(ctx) }()
		synctest.Wait()
		what(g, func(d time.Duration) {
			time.Sleep(d)
			synctest.Wait()
		})
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

func open(t *testing.T, g *Gate) {
	t.Helper()
	if err := g.Open(true); err != nil {
		t.Fatal(err)
	}
	synctest.Wait()
}

func TestAGateIsInstalledWhenItIsOpenAndFollowsTheCNI(t *testing.T) {
	c := host(t)
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		pass(time.Hour)
		if got := names(t, c.ConfDir) + names(t, c.BinDir); got != "10-cluster.conflist"+"bridge" || g.Closed() {
			t.Errorf("before it is open: %s, closed is %t", got, g.Closed())
		}
		open(t, g)
		open(t, g)
		ours := filepath.Join(c.ConfDir, File)
		if got := names(t, c.ConfDir); got != File+" 10-cluster.conflist" {
			t.Errorf("configurations: %s", got)
		}
		if info, err := os.Stat(filepath.Join(c.BinDir, Plugin)); err != nil || info.Mode() != 0o755 || read(t, filepath.Join(c.BinDir, Plugin)) != "one" {
			t.Errorf("plugin: %v, %v", info, err)
		}
		if l, found := pluginConfIn([]byte(read(t, ours))); !found || l.MarkerFile != filepath.Join(c.RunDir, "steering") || l.Source != "10-cluster.conflist" || MarkerFile(l.MarkerFile).Check() != nil {
			t.Errorf("link %+v", l)
		}

		chained := strings.Replace(read(t, ours), "\n  ],", `,{"type": "mesh"}],`, 1)
		write(t, ours, chained)
		pass(checkEvery)
		if read(t, ours) != chained {
			t.Error("what another program has chained behind ours was taken away")
		}
		write(t, filepath.Join(c.ConfDir, "10-cluster.conflist"), theirs[:50])
		pass(checkEvery)
		if problems := g.Problems(); len(problems) != 1 || !strings.Contains(problems[0].Message, "10-cluster.conflist") || read(t, ours) != chained {
			t.Errorf("half written: %v", problems)
		}
		write(t, filepath.Join(c.ConfDir, "10-cluster.conflist"), strings.Replace(theirs, "portmap", "bandwidth", 1))
		pass(2 * checkEvery)
		if got := read(t, ours); len(g.Problems()) != 0 || !strings.Contains(got, "bandwidth") || strings.Contains(got, "portmap") {
			t.Errorf("%v\n%s", g.Problems(), got)
		}
		if err := os.Remove(filepath.Join(c.BinDir, Plugin)); err != nil {
			t.Fatal(err)
		}
		pass(checkEvery)
		if got := names(t, c.BinDir); got != "bridge "+Plugin {
			t.Errorf("the plugin was not put back: %q", got)
		}

		if err := os.Rename(filepath.Join(c.ConfDir, "10-cluster.conflist"), filepath.Join(c.ConfDir, "10-cluster.conf")); err != nil {
			t.Fatal(err)
		}
		pass(checkEvery)
		if problems := g.Problems(); len(problems) != 1 || !strings.Contains(problems[0].Message, "make it a .conflist") || names(t, c.ConfDir) != "10-cluster.conf" {
			t.Errorf("no list: %v, %s", problems, names(t, c.ConfDir))
		}
		if err := os.Remove(filepath.Join(c.ConfDir, "10-cluster.conf")); err != nil {
			t.Fatal(err)
		}
		pass(checkEvery)
		if problems := g.Problems(); len(problems) != 1 || !strings.Contains(problems[0].Message, "agent.cni.confDir") {
			t.Errorf("no network: %v", problems)
		}
		write(t, filepath.Join(c.ConfDir, "00-00-a.conflist"), theirs)
		pass(checkEvery)
		if problems := g.Problems(); len(problems) != 1 || !strings.Contains(problems[0].Message, "rename it") {
			t.Errorf("a name before ours: %v", problems)
		}
	})
}

func TestTwoThatTakeEachOthersPlaceAreNamed(t *testing.T) {
	c := host(t)
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		open(t, g)
		writes := 0
		for range 3600 {
			if err := os.Remove(filepath.Join(c.ConfDir, File)); err == nil {
				writes++
			}
			pass(time.Second)
		}
		if problems := g.Problems(); len(problems) != 1 || !strings.Contains(problems[0].Message, "cni.exclusive=false") || writes < 50 || writes > 100 {
			t.Errorf("%d times in an hour, %v", writes, problems)
		}
		pass(2 * maxCheckBackoff)
		if problems := g.Problems(); len(problems) != 0 {
			t.Errorf("it has ended: %v", problems)
		}
	})
}

func TestACNIThatChangesItsListTakesNothingAway(t *testing.T) {
	c := host(t)
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		open(t, g)
		for _, name := range []string{"one", "two", "three"} {
			write(t, filepath.Join(c.ConfDir, "10-cluster.conflist"), strings.Replace(theirs, "cluster", name, 1))
			pass(checkEvery)
			if problems := g.Problems(); len(problems) > 0 || !strings.Contains(read(t, filepath.Join(c.ConfDir, File)), `"`+name+`"`) {
				t.Fatalf("network %s is not followed: %v", name, problems)
			}
		}
	})
}

// A container runtime that has its plugins elsewhere would not find ours, and start no pod.
func TestAFolderWithoutTheCNIsPluginsIsNotTheRuntimes(t *testing.T) {
	c := host(t)
	bridge, ours := filepath.Join(c.BinDir, "bridge"), filepath.Join(c.ConfDir, File)
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		open(t, g)
		if err := os.Remove(bridge); err != nil {
			t.Fatal(err)
		}
		pass(checkEvery)
		if problems := g.Problems(); len(problems) != 1 || !strings.Contains(problems[0].Message, "agent.cni.binDir") || names(t, c.ConfDir) != "10-cluster.conflist" {
			t.Errorf("%v, with %s", problems, names(t, c.ConfDir))
		}
		// k3s has links to where the node's root is, which a pod does not see; and one is enough.
		if err := os.Symlink("/none/cni", filepath.Join(c.BinDir, "portmap")); err != nil {
			t.Fatal(err)
		}
		pass(checkEvery)
		if _, err := os.Stat(ours); err != nil || len(g.Problems()) != 0 {
			t.Errorf("%v, %v", err, g.Problems())
		}
	})
	// After a boot they may have yet to be installed.
	if err := os.Remove(string(markerFileIn(c.RunDir))); err != nil {
		t.Fatal(err)
	}
	if err := os.Remove(filepath.Join(c.BinDir, "portmap")); err != nil {
		t.Fatal(err)
	}
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		pass(time.Hour)
		if _, err := os.Stat(ours); err != nil || !g.Closed() {
			t.Errorf("%v, closed is %t", err, g.Closed())
		}
	})
}

func TestAfterABootItIsClosedUntilOpened(t *testing.T) {
	c := host(t)
	run(t, c, func(g *Gate, _ func(time.Duration)) { open(t, g) })
	if New(c, slog.Default()).Closed() {
		t.Error("closed without a boot")
	}
	mark := string(markerFileIn(c.RunDir))
	for name, boot := range map[string]func(){
		"a mark that is gone":            func() { os.Remove(mark) },
		"a mark that outlived its boot":  func() { write(t, mark, "5b1e0f9e-0000-4000-8000-000000000000\n") },
		"a mark that a power cut halved": func() { write(t, mark, "") },
	} {
		boot()
		if err := markerFileIn(c.RunDir).Await(0); err == nil {
			t.Errorf("%s lets pods in", name)
		}
		write(t, c.Program, name)
		run(t, c, func(g *Gate, _ func(time.Duration)) {
			if !g.Closed() {
				t.Errorf("%s: not closed", name)
			}
			open(t, g)
			if g.Closed() || markerFileIn(c.RunDir).Check() != nil {
				t.Errorf("%s: still closed", name)
			}
			if got := read(t, filepath.Join(c.BinDir, Plugin)); got != name {
				t.Errorf("the plugin is still the one of %q", got)
			}
		})
	}
}

func TestOffRemovesWhatWasInstalledAndNothingElse(t *testing.T) {
	c := host(t)
	run(t, c, func(g *Gate, _ func(time.Duration)) { open(t, g) })
	for _, file := range []string{filepath.Join(c.ConfDir, File), string(markerFileIn(c.RunDir))} {
		if err := CheckAbsent(c.ConfDir, c.RunDir); err == nil || !strings.Contains(err.Error(), file) {
			t.Errorf("with %s: %v", file, err)
		}
		if err := os.Remove(file); err != nil {
			t.Fatal(err)
		}
	}
	run(t, c, func(g *Gate, _ func(time.Duration)) { open(t, g) })
	// What a power cut left of a write.
	write(t, filepath.Join(c.ConfDir, "."+File+".123"), "")
	write(t, filepath.Join(c.BinDir, "."+Plugin+".123"), "")
	c.Off = true
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		open(t, g)
		pass(time.Hour)
		if len(g.Problems()) != 0 {
			t.Error(g.Problems())
		}
	})
	if got := names(t, c.ConfDir) + " " + names(t, c.BinDir); got != "10-cluster.conflist bridge "+Plugin || read(t, filepath.Join(c.ConfDir, "10-cluster.conflist")) != theirs {
		t.Errorf("left: %s", got)
	}
	if err := Remove(c.ConfDir, c.BinDir, c.RunDir); err != nil {
		t.Errorf("with nothing there: %v", err)
	}
	if err := CheckAbsent(c.ConfDir, c.RunDir); err != nil {
		t.Error(err)
	}
	if _, err := os.Stat(c.RunDir); !os.IsNotExist(err) {
		t.Errorf("the mark's folder is left: %v", err)
	}
}

func TestWithoutFoldersNothingIsTouched(t *testing.T) {
	run(t, Config{RunDir: filepath.Join(t.TempDir(), "run")}, func(g *Gate, pass func(time.Duration)) {
		open(t, g)
		pass(time.Hour)
		if _, err := os.Stat(g.cfg.RunDir); !os.IsNotExist(err) || g.Closed() || len(g.Problems()) != 0 {
			t.Errorf("%v, closed is %t, %v", err, g.Closed(), g.Problems())
		}
	})
}

func TestConfigsThatAreRefused(t *testing.T) {
	for want, c := range map[string]Config{
		"belong together":       {ConfDir: "/etc/cni/net.d"},
		"--cni-bin-dir opt":     {ConfDir: "/etc/cni/net.d", BinDir: "opt"},
		"path that begins with": {ConfDir: "net.d", BinDir: "/opt"},
	} {
		if err := c.Validate(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: %v, want %q", c, err, want)
		}
	}
	if err := (Config{ConfDir: "/a", BinDir: "/b"}).Validate(); err != nil {
		t.Error(err)
	}
}

func TestItStandsOnlyWhileARouteFailsClosed(t *testing.T) {
	const without, with = "10-cluster.conflist", File + " 10-cluster.conflist"
	closed := cluster.Snapshot{Routes: []cluster.Route{{}}}
	failOpen := cluster.Snapshot{Routes: []cluster.Route{{FailOpen: true}}}
	blocked := cluster.Snapshot{Pods: everything().Pods}
	c := host(t)
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		for i, step := range []struct {
			view cluster.Snapshot
			want string
		}{
			{cluster.Snapshot{}, without}, {closed, with}, {failOpen, without}, {closed, with}, {cluster.Snapshot{}, without}, {blocked, with},
		} {
			plan, problems := cluster.Build(step.view, nil)
			if err := g.Open(Needed(plan, step.view.Pods, problems)); err != nil {
				t.Fatal(err)
			}
			synctest.Wait()
			if got := names(t, c.ConfDir); got != step.want || len(g.Problems()) != 0 {
				t.Errorf("step %d: %s, want %s; %v", i, got, step.want, g.Problems())
			}
			pass(time.Minute)
		}
	})
}

// A node that boots into another CNI has the list of the one before, until the agent comes.
func TestAClosedGateFollowsTheCNIAndOpensWithItsNewestList(t *testing.T) {
	c := host(t)
	run(t, c, func(g *Gate, _ func(time.Duration)) { open(t, g) })
	ours, source := filepath.Join(c.ConfDir, File), filepath.Join(c.ConfDir, "10-cluster.conflist")
	reboot := func() {
		if err := os.Remove(string(markerFileIn(c.RunDir))); err != nil {
			t.Fatal(err)
		}
	}
	reboot()
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		write(t, source, strings.Replace(theirs, "portmap", "bandwidth", 1))
		pass(checkEvery)
		if !strings.Contains(read(t, ours), "bandwidth") {
			t.Error("a closed gate keeps the old list")
		}
		if err := os.Remove(source); err != nil { // its installer has yet to run
			t.Fatal(err)
		}
		pass(time.Hour)
		if got := names(t, c.ConfDir); got != File || !g.Closed() {
			t.Errorf("without a CNI there is %q, and closed is %t: the next one's pods would not wait", got, g.Closed())
		}
		write(t, filepath.Join(c.ConfDir, "05-other.conf"), "{}")
		pass(checkEvery)
		if got := names(t, c.ConfDir); got != File+" 05-other.conf" {
			t.Errorf("beside what is no list there is %q", got)
		}
		if err := os.Remove(filepath.Join(c.ConfDir, "05-other.conf")); err != nil {
			t.Fatal(err)
		}
	})
	// Before anybody is let in, so before Run looks again.
	write(t, source, strings.Replace(theirs, "portmap", "firewall", 1))
	if err := New(c, slog.New(slog.DiscardHandler)).Open(true); err != nil || !strings.Contains(read(t, ours), "firewall") {
		t.Errorf("%v, opened with\n%s", err, read(t, ours))
	}
	reboot()
	if err := os.Remove(source); err != nil {
		t.Fatal(err)
	}
	if err := New(c, slog.New(slog.DiscardHandler)).Open(true); err != nil || names(t, c.ConfDir) != "" {
		t.Errorf("%v, opened with the network of before: %s", err, names(t, c.ConfDir))
	}
}

// A CNI's configuration can contain credentials, such as those of Calico's etcd.
func TestCopiesKeepThePermissionsOfTheirSource(t *testing.T) {
	c := host(t)
	source := filepath.Join(c.ConfDir, "10-cluster.conflist")
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		open(t, g)
		if err := os.Chmod(source, 0o640); err != nil {
			t.Fatal(err)
		}
		pass(checkEvery)
		if got := modeOf(filepath.Join(c.ConfDir, File)); got != 0o640 {
			t.Errorf("the copy has the mode %v", got)
		}
		write(t, source, read(t, filepath.Join(c.ConfDir, File))) // as other software that chains itself does
	})
	if err := Remove(c.ConfDir, c.BinDir, c.RunDir); err != nil || modeOf(source) != 0o640 {
		t.Errorf("after the removal, the other software's list has the mode %v: %v", modeOf(source), err)
	}
}

// Root may write anywhere, so a missing directory stands in for one of another owner.
func TestADirectoryThatCannotBeWrittenIsLoggedOnceWithItsFix(t *testing.T) {
	var log strings.Builder
	g := New(Config{Node: "n4"}, slog.New(slog.NewTextHandler(&log, nil)))
	for range 2 {
		g.setProblem(errors.Join(fs.ErrPermission, atomicfile.Write("/nonexistent/"+File, 0o600, nil)))
	}
	if lines := strings.Count(log.String(), "\n"); lines != 1 {
		t.Errorf("the log has %d lines:\n%s", lines, log.String())
	}
	if message := g.Problems()[0].Message; !strings.Contains(message, "Node n4") || !strings.Contains(message, "CAP_DAC_OVERRIDE") {
		t.Error(message)
	}
}

// A new node gets pods as soon as Open has returned.
func TestOpenInstallsTheGateBeforeItReturns(t *testing.T) {
	c := host(t)
	if err := New(c, slog.New(slog.DiscardHandler)).Open(true); err != nil {
		t.Fatal(err)
	}
	if got := names(t, c.ConfDir); got != File+" 10-cluster.conflist" {
		t.Errorf("the directory has %s", got)
	}
}
