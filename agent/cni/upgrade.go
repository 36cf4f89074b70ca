package cni

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/containernetworking/cni/libcni"

	"github.com/sallyport/sallyport/cluster"
)

// Release 0.8.0 installs a copy of the CNI's configuration, with the chained plugin Program at its end. This file has the upgrade
// from that release, and the rollback to it.

// copyNames are the names that the copy can have.
var copyNames = []string{"00-00-sallyport.conflist", "00-multus-sallyport.conflist", "00-multus.conf-sallyport.conflist"}

// markerFile is in the run directory. Only an agent of 0.8.0 writes it, once its rules are in place.
const markerFile = "steering"

// retireChainedPlugin puts our binary in place of the chained plugin, which would wait for the marker file. Other software's lists
// may still have that plugin, and our binary does nothing there.
func (g *Gate) retireChainedPlugin() error {
	chained := filepath.Join(g.cfg.BinDir, Program)
	if info, err := os.Lstat(chained); err == nil && info.Mode().IsRegular() && chained != g.cfg.Program {
		if err := errors.Join(os.Remove(chained), os.Symlink(Plugin, chained)); err != nil {
			return err
		}
	}
	return removeEach(filepath.Join(g.cfg.RunDir, markerFile))
}

// GiveWayAfterRollback reports whether an agent of 0.8.0 has rules in place. If so it removes our file, beside which that agent
// cannot install its copy.
func (c PluginConf) GiveWayAfterRollback() (rolledBack bool, _ error) {
	if !exists(filepath.Join(c.RunDir, markerFile)) {
		return false, nil
	}
	return true, errors.Join(removeConfigurations(filepath.Dir(c.File), File, standbyFile), remove(c.settingsFile()))
}

// pluginsAddedToCopies returns the plugins that other software has appended to the copy. Istio's installer edits only the file that
// was first at its start. Until it restarts, the CNI's own file lacks its plugin, and new pods would start outside the mesh. So our
// file "carries" such a plugin.
func pluginsAddedToCopies(confDir string) (added []json.RawMessage) {
	for _, name := range copyNames {
		if list, err := readNetwork(filepath.Join(confDir, name)); err == nil {
			if ours := slices.Index(typesOf(list), Program); ours >= 0 {
				for _, plugin := range list.Plugins[ours+1:] {
					added = append(added, plugin.Bytes)
				}
			}
		}
	}
	return added
}

// StillCarried returns one carried plugin of each type that the network lacks, if its binary is in one of the directories.
func (c PluginConf) StillCarried(network *libcni.NetworkConfigList, binDirs []string) (plugins []*libcni.PluginConfig) {
	types := typesOf(network)
	for _, text := range c.Carried {
		plugin, err := libcni.NetworkPluginConfFromBytes(text)
		if err == nil && !slices.Contains(types, plugin.Network.Type) && isInstalled(plugin.Network.Type, binDirs) {
			types = append(types, plugin.Network.Type)
			plugins = append(plugins, plugin)
		}
	}
	return plugins
}

func (c Config) carriedProblems(carried []*libcni.PluginConfig) (problems []cluster.Problem) {
	for _, plugin := range carried {
		problems = append(problems, cluster.CNIPluginCarried.On(cluster.Object{Name: "CNI " + c.ConfDir}, fmt.Sprintf(
			"the plugin %s was only in the previous release's copy of the CNI configuration, so Sallyport runs it for now: "+
				"restart the pods that install it, such as istio-cni-node", plugin.Network.Type)))
	}
	return problems
}
