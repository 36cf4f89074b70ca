package cni

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containernetworking/cni/libcni"
)

// renamedSuffix is what Cilium appends to the names of other configurations while its cni.exclusive is true, so that no pod starts
// without Cilium. Our plugin runs Cilium's, so our file is safe to keep. A directory with the suffixed name makes the rename fail,
// and Cilium ignores the failure (daemon/cmd/cni/config.go).
const renamedSuffix = ".cilium_bak"

// install brings the plugin's files up to date. It reports whether our configuration was missing, and returns its Carried.
func (g *Gate) install() (missing bool, carried []*libcni.PluginConfig, _ error) {
	g.filesMu.Lock()
	defer g.filesMu.Unlock()
	have := g.conf.readOwnFile()
	network, file, err := g.conf.UsableNetwork("", []string{g.cfg.BinDir})
	if errors.Is(err, ErrNoNetwork) {
		if have.File != "" {
			return false, nil, g.writePlaceholder(have)
		}
		err = fmt.Errorf("%w: set agent.cni.confDir and agent.cni.binDir to the container runtime's CNI directories, or install a CNI", err)
	}
	if err == nil {
		err = g.checkNetwork(network, file)
	}
	if err != nil {
		return false, nil, err
	}
	// Without its settings, the plugin would hold every pod while the agent is down.
	if err := errors.Join(g.copyPlugin(), g.writeSettings()); err != nil {
		return false, nil, err
	}
	want := fileContent{header: headerOf(network), Type: Plugin, PluginConf: g.conf}
	have.Carried = append(have.Carried, pluginsAddedToCopies(g.cfg.ConfDir)...)
	carried = have.StillCarried(network, []string{g.cfg.BinDir})
	for _, plugin := range carried {
		want.Carried = append(want.Carried, plugin.Bytes)
	}
	if err := errors.Join(g.retireChainedPlugin(), os.MkdirAll(g.conf.File+renamedSuffix, 0o755)); err != nil {
		return false, nil, err
	}
	if err := want.write(g.conf.File); err != nil {
		return false, nil, err
	}
	if have.Type == "" {
		g.log.Info("new pods pass Sallyport's CNI plugin", "cni_configuration", g.conf.File, "network", file)
	}
	return have.File == "", carried, removeConfigurations(g.cfg.ConfDir, append([]string{standbyFile}, copyNames...)...)
}

// writePlaceholder keeps our file from making a node Ready whose CNI has no configuration. Without any file, pods could start
// without the plugin once the CNI is back. So our file loses its type, and containerd then loads no network. CRI-O skips such a
// file. It takes the standby file, whose version makes it ask the plugin for its STATUS.
func (g *Gate) writePlaceholder(have fileContent) error {
	standby := have
	standby.Type = Plugin
	standby.Version = "1.1.0"
	if err := standby.write(filepath.Join(g.cfg.ConfDir, standbyFile)); err != nil {
		return err
	}
	have.Type = ""
	return have.write(g.conf.File)
}

// restorePlaceholder makes our file valid again before the agent stops. Pods can then start as soon as the CNI is back.
func (g *Gate) restorePlaceholder() {
	g.filesMu.Lock()
	defer g.filesMu.Unlock()
	if have := g.conf.readOwnFile(); have.File != "" && have.Type == "" {
		have.Type = Plugin
		g.report(have.write(g.conf.File))
	}
}

// headerOf takes the version as the file has it. libcni would choose the newest of cniVersions, which the runtime may not know.
func headerOf(network *libcni.NetworkConfigList) header {
	h := header{Version: network.CNIVersion, Name: network.Name}
	_ = json.Unmarshal(network.Bytes, &h) // libcni has parsed it
	return h
}

// checkNetwork returns an error unless container runtimes would run our plugin in place of the network.
func (g *Gate) checkNetwork(network *libcni.NetworkConfigList, file string) error {
	if file < g.conf.File {
		return fmt.Errorf("%s sorts before %s, so container runtimes use it instead of Sallyport's configuration: rename it", file, File)
	}
	// A runtime that has its plugins elsewhere would not find ours. containerd would start no pod, and CRI-O would skip our file.
	types := typesOf(network)
	if !slices.ContainsFunc(types, func(plugin string) bool { return isInstalled(plugin, []string{g.cfg.BinDir}) }) {
		return fmt.Errorf("%s has none of the plugins of %s (%s): set agent.cni.binDir to the container runtime's CNI plugin directory",
			g.cfg.BinDir, file, strings.Join(types, ", "))
	}
	return nil
}

func typesOf(network *libcni.NetworkConfigList) (types []string) {
	for _, plugin := range network.Plugins {
		types = append(types, plugin.Network.Type)
	}
	return types
}

// copyPlugin copies the plugin to the directory that the container runtime starts it from.
func (g *Gate) copyPlugin() error {
	to := filepath.Join(g.cfg.BinDir, Plugin)
	if g.pluginCopied && exists(to) {
		return nil
	}
	program, err := os.ReadFile(g.cfg.Program)
	if err == nil {
		err = writeIfChanged(to, 0o755, program)
	}
	g.pluginCopied = err == nil
	return err
}

// Remove uninstalls a gate. The plugin's binary stays, because CRI-O deletes a pod with the plugin that it started with.
func Remove(confDir, binDir, runDir string) error {
	err := errors.Join(removeConfigurations(confDir, ourNames...), removeTemporary(filepath.Join(binDir, Plugin)))
	if err != nil {
		return fmt.Errorf("remove Sallyport's CNI plugin: %w", err)
	}
	for _, name := range []string{markerFile, rulesFile, socketFile, bystandersFile, severalFile, pluginLock, agentLock} {
		err = errors.Join(err, remove(filepath.Join(runDir, name)))
	}
	err = errors.Join(err, os.RemoveAll(PluginConf{RunDir: runDir}.CacheDir()))
	_ = os.Remove(runDir) // the directory stays if it is a mount point or not empty
	return err
}

func removeConfigurations(confDir string, names ...string) (err error) {
	for _, name := range names {
		if file := filepath.Join(confDir, name); exists(file) || exists(file+renamedSuffix) {
			err = errors.Join(err, remove(file), os.RemoveAll(file+renamedSuffix))
		}
	}
	return err
}

// CheckAbsent returns an error if a file shows that a gate is installed on this host.
func CheckAbsent(confDir, runDir string) error {
	files := []string{filepath.Join(runDir, rulesFile)}
	for _, name := range ourNames {
		files = append(files, filepath.Join(confDir, name))
	}
	for _, file := range files {
		if exists(file) {
			return fmt.Errorf("%s still exists: without an agent, the CNI plugin would hold pods. "+
				"Give the --cni-conf-dir and --cni-bin-dir that the agent used", file)
		}
	}
	return nil
}
