package cni

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/containernetworking/cni/libcni"

	"github.com/sallyport/sallyport/cluster"
)

const theirs = `{"cniVersion": "0.3.1", "cniVersions": ["0.3.1", "1.1.0"], "name": "cluster", "plugins": [{"type": "bridge"}]}`

// host has the directories of a gate, with one configuration of a CNI's. They are on a disk, which /tmp often is not.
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
	c := Config{ConfDir: dir + "/net.d", BinDir: dir + "/bin", RunDir: dir + "/run", StateDir: dir + "/state", Program: dir + "/plugin"}
	write(t, c.Program, "program")
	write(t, c.BinDir+"/bridge", "")
	write(t, c.ConfDir+"/10-cluster.conflist", theirs)
	return c
}

func write(t *testing.T, file, text string) {
	t.Helper()
	if err := writeIfChanged(file, 0o644, []byte(text)); err != nil {
		t.Fatal(err)
	}
}

func names(dir string) string {
	paths, _ := filepath.Glob(dir + "/*") // the pattern is valid
	return strings.ReplaceAll(strings.Join(paths, " "), dir+"/", "")
}

// run calls what with a gate that runs; pass lets so much time pass.
func run(t *testing.T, c Config, what func(g *Gate, pass func(time.Duration))) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		g := New(c, func() Settings { return Settings{} }, slog.New(slog.DiscardHandler))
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

// runtimeLoads returns the version, the name and the plugins of the first configuration, as containerd reads it.
func runtimeLoads(c Config) string {
	files, _ := libcni.ConfFiles(c.ConfDir, []string{".conf", ".conflist", ".json"})
	network, err := readNetwork(files[0])
	if err != nil {
		return "nothing"
	}
	return fmt.Sprint(network.CNIVersion, " ", network.Name, " ", typesOf(network))
}

const gated = "0.3.1 cluster [" + Plugin + "]"

func TestThePluginIsInstalledOnceTheRulesAreLive(t *testing.T) {
	c := host(t)
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		pass(time.Minute)
		if got := names(c.ConfDir) + " " + names(c.BinDir); got != "10-cluster.conflist bridge" || g.Closed() {
			t.Errorf("before Open, the node has %s, and Closed is %t", got, g.Closed())
		}
		g.Publish(Rules{Live: true})
		g.Open()
		if got := runtimeLoads(c); got != gated || len(g.Problems()) > 0 {
			t.Errorf("a runtime loads %s, and the problems are %v", got, g.Problems())
		}
	})
	run(t, c, func(g *Gate, _ func(time.Duration)) {
		if g.Closed() {
			t.Error("a restart of the agent counts as a boot")
		}
	})
	write(t, c.RunDir+"/"+rulesFile, `{"boot": "an earlier one", "live": true}`)
	run(t, c, func(g *Gate, _ func(time.Duration)) {
		if !g.Closed() {
			t.Error("the rules of an earlier boot count")
		}
	})
	c.Off = true
	run(t, c, func(*Gate, func(time.Duration)) {})
	if got := names(c.ConfDir) + names(c.RunDir) + names(c.StateDir); got != "10-cluster.conflist" {
		t.Errorf("with the gate off, the node has %s", got)
	}
}

func TestANodeWithoutANetworkIsNotReadyAndStaysGated(t *testing.T) {
	c := host(t)
	network := c.ConfDir + "/10-cluster.conflist"
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		g.Open()
		for _, want := range []string{"nothing", gated, "nothing"} {
			if os.Remove(network) != nil {
				write(t, network, theirs)
			}
			pass(checkEvery)
			if got := runtimeLoads(c); got != want {
				t.Errorf("a runtime loads %s, want %s", got, want)
			}
			// CRI-O skips a placeholder.
			standby, err := readNetwork(c.ConfDir + "/" + standbyFile)
			if asksStatus := err == nil && standby.CNIVersion == "1.1.0"; asksStatus != (want == "nothing") {
				t.Errorf("the standby file is %v: %v", standby, err)
			}
		}
	})
	write(t, network, theirs)
	if got := runtimeLoads(c); got != gated {
		t.Errorf("the CNI is back after the agent's end, and a runtime loads %s", got)
	}
}

func TestTheCommandInAPodsEventRemovesThePluginAlsoBesideAPlaceholder(t *testing.T) {
	c := host(t)
	network := c.ConfDir + "/10-cluster.conflist"
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		g.Open()
		os.Remove(network)
		pass(checkEvery)
	})
	write(t, network, theirs)
	_, files, _ := strings.Cut(strings.TrimSuffix(c.pluginConf().Advice(), "`"), " -- rm ")
	for file := range strings.FieldsSeq(files) {
		os.Remove(strings.TrimPrefix(file, "/host"))
	}
	if got := runtimeLoads(c); !strings.HasSuffix(got, "[bridge]") {
		t.Errorf("after rm %s, a runtime loads %s", files, got)
	}
}

func TestThePluginIsNotInstalledWhereItCannotWork(t *testing.T) {
	for want, spoil := range map[string]func(Config){
		"sorts before":                func(c Config) { write(t, c.ConfDir+"/0-first.conflist", theirs) },
		"has none of the plugins":     func(c Config) { os.Remove(c.BinDir + "/bridge") },
		"no network configuration is": func(c Config) { os.RemoveAll(c.ConfDir) },
		"10-cluster.conflist: error":  func(c Config) { write(t, c.ConfDir+"/10-cluster.conflist", "{") },
	} {
		c := host(t)
		spoil(c)
		run(t, c, func(g *Gate, _ func(time.Duration)) {
			g.Open()
			if problems := fmt.Sprint(g.Problems()); !strings.Contains(problems, want) || exists(g.conf.File) {
				t.Errorf("want no file, and a problem with %q: the node has %s and the problems %s", want, names(c.ConfDir), problems)
			}
		})
	}
}

func TestTheGateStaysBesideAnExclusiveCilium(t *testing.T) {
	run(t, host(t), func(g *Gate, _ func(time.Duration)) {
		g.Open()
		if os.Rename(g.conf.File, g.conf.File+".cilium_bak") == nil {
			t.Error("Cilium has renamed the configuration")
		}
	})
}

// The installers of Istio and Multus take the first .conf or .conflist.
func TestNeighboursFindTheCNIsOwnFileAndPodsPassTheirs(t *testing.T) {
	c := host(t)
	write(t, c.BinDir+"/multus-shim", "")
	run(t, c, func(g *Gate, pass func(time.Duration)) {
		g.Open()
		if files, _ := libcni.ConfFiles(c.ConfDir, []string{".conf", ".conflist"}); filepath.Base(files[0]) != "10-cluster.conflist" {
			t.Errorf("an installer finds %v", files)
		}
		write(t, c.ConfDir+"/00-multus.conf", `{"cniVersion": "1.0.0", "name": "multus", "type": "multus-shim"}`)
		pass(checkEvery)
		network, _, err := g.conf.Network("")
		if got := runtimeLoads(c); got != "1.0.0 multus ["+Plugin+"]" || err != nil || typesOf(network)[0] != "multus-shim" {
			t.Errorf("a runtime loads %s, which runs %v, %v", got, network, err)
		}
	})
}

func TestAnUpgradeKeepsPodsInTheMeshUntilItsInstallerRestarts(t *testing.T) {
	c := host(t)
	list := func(plugins string) string { return strings.Replace(theirs, `"bridge"}`, `"bridge"}`+plugins, 1) }
	write(t, c.ConfDir+"/00-00-sallyport.conflist", list(`, {"type": "sallyport-cni"}, {"type": "istio-cni"}`))
	for _, file := range []string{c.BinDir + "/istio-cni", c.BinDir + "/" + Program, c.RunDir + "/" + markerFile} {
		write(t, file, "")
	}
	runs := func(g *Gate) string {
		conf := g.conf.readOwnFile().PluginConf
		network, _, err := conf.Network("")
		if rolledBack, _ := conf.GiveWayAfterRollback(); err != nil || rolledBack {
			t.Fatalf("the plugin has the error %v, or sees a rollback", err)
		}
		network.Plugins = append(network.Plugins, conf.StillCarried(network, []string{c.BinDir})...)
		return fmt.Sprint(typesOf(network))
	}
	for range 2 { // a restart of the agent changes nothing
		run(t, c, func(g *Gate, _ func(time.Duration)) {
			g.Open()
			if got, problems := runs(g), fmt.Sprint(g.Problems()); got != "[bridge istio-cni]" || !strings.Contains(problems, "restart") {
				t.Errorf("pods pass %s, and the problems are %s", got, problems)
			}
		})
	}
	if chained, _ := os.ReadFile(c.BinDir + "/" + Program); runtimeLoads(c) != gated || string(chained) != "program" {
		t.Errorf("a runtime loads %s, and the chained plugin is %q", runtimeLoads(c), chained)
	}
	write(t, c.ConfDir+"/10-cluster.conflist", list(`, {"type": "istio-cni"}`))
	run(t, c, func(g *Gate, _ func(time.Duration)) {
		g.Open()
		if got := runs(g); got != "[bridge istio-cni]" || len(g.Problems()) > 0 {
			t.Errorf("after the installer's restart, pods pass %s, and the problems are %v", got, g.Problems())
		}
	})

	write(t, c.RunDir+"/"+markerFile, "")
	if rolledBack, err := c.pluginConf().GiveWayAfterRollback(); !rolledBack || err != nil || names(c.ConfDir) != "10-cluster.conflist" {
		t.Errorf("after a rollback, the node has %s: %v", names(c.ConfDir), err)
	}
}

// fixedAccount has one answer.
type fixedAccount cluster.APIAccess

func (fixedAccount) Run(context.Context, func()) {}
func (fixedAccount) Problems() []cluster.Problem { return nil }
func (a fixedAccount) Access() cluster.APIAccess { return cluster.APIAccess(a) }

func TestAnAgentThatStartsFromItsSavedViewKeepsTheAPIServers(t *testing.T) {
	c, want := host(t), []netip.AddrPort{netip.MustParseAddrPort("192.0.2.1:6443")}
	for _, known := range [][]netip.AddrPort{want, nil} {
		g := New(c, func() Settings { return Settings{APIServers: known} }, slog.New(slog.DiscardHandler))
		g.Open()
		if settings, err := g.conf.ReadSettings(); !slices.Equal(settings.APIServers, want) {
			t.Errorf("the plugin reads %v: %v", settings.APIServers, err)
		}
	}
}

func TestOnlyRootReadsTheTokenAndAnAgentWithoutOneKeepsIt(t *testing.T) {
	c := host(t)
	for _, token := range []string{"secret", ""} {
		c.Account = fixedAccount{Token: token}
		run(t, c, func(g *Gate, _ func(time.Duration)) {
			g.Open()
			settings, err := g.conf.ReadSettings()
			if info, _ := os.Stat(g.conf.settingsFile()); err != nil || settings.API.Token != "secret" || info.Mode() != 0o600 {
				t.Errorf("the plugin reads %+v from a file with %v: %v", settings.API, info, err)
			}
		})
	}
}
