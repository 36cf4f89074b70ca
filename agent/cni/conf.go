package cni

import (
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"

	"github.com/containernetworking/cni/libcni"

	"github.com/sallyport/sallyport/internal/safefile"
)

const (
	// File is the name of our configuration.
	File = "00-00-sallyport.json"
	// standbyFile is written when File becomes a placeholder: see Gate.writePlaceholder.
	standbyFile = "00-00-sallyport.standby.json"
	// Program is the name of the plugin's binary in a release.
	Program = "sallyport-cni"
	// Plugin is the type of our plugin, and so the name of its binary on a node. It is not Program, which the last release
	// overwrites after a rollback. CRI-O would then delete pods with a binary that leaves their addresses behind.
	Plugin = "sallyport-cni-gate"

	// UsualConfDir is where most hosts have the CNI's configuration.
	UsualConfDir = "/etc/cni/net.d"
	// RunDir is the usual run directory.
	RunDir = "/run/sallyport"

	maxConfSize = 1 << 20 // bytes
)

// ourNames are those of all configurations that Sallyport may have written.
var ourNames = append([]string{File, standbyFile}, copyNames...)

// capabilities are all that the CNI's conventions, containerd and CRI-O define. Our plugin asks for all, and gives each of the
// network's plugins those that it asks for.
var capabilities = []string{
	"aliases", "bandwidth", "cgroupPath", "deviceID", "dns", "infinibandGUID", "io.kubernetes.cri.pod-annotations",
	"ipRanges", "ips", "mac", "portMappings",
}

// PluginConf is our plugin's configuration.
type PluginConf struct {
	// File is the path of this configuration.
	File     string `json:"file"`
	Node     string `json:"node"`
	RunDir   string `json:"runDir"`
	StateDir string `json:"stateDir"`
	// Carried are other software's plugins, to run after those of the node's network: see upgrade.go.
	Carried []json.RawMessage `json:"carried,omitempty"`
}

func (c Config) pluginConf() PluginConf {
	return PluginConf{File: filepath.Join(c.ConfDir, File), Node: c.Node, RunDir: c.RunDir, StateDir: c.StateDir}
}

// header is what our file has in common with the node's own network.
type header struct {
	// Version is the network's, so that a runtime sends the same commands and gets the same results as without our file.
	Version string `json:"cniVersion"`
	// Name is the network's too. At its start, CRI-O detaches all pods from the networks with other names than the first. The
	// key has a capital, which libcni accepts. Cilium then does not take our file for the network to chain itself to.
	Name string `json:"Name"`
}

// fileContent is the JSON object in File.
type fileContent struct {
	header
	// Type is empty in the placeholder: see Gate.writePlaceholder.
	Type         string          `json:"type,omitempty"`
	Capabilities map[string]bool `json:"capabilities"`
	PluginConf
}

// readOwnFile returns the zero fileContent if the file cannot be read.
func (c PluginConf) readOwnFile() (content fileContent) {
	text, _ := safefile.Read(c.File, maxConfSize)
	_ = json.Unmarshal(text, &content)
	return content
}

func (f fileContent) write(file string) error {
	f.Capabilities = map[string]bool{}
	for _, name := range capabilities {
		f.Capabilities[name] = true
	}
	return writeJSON(file, f)
}

// ErrNoNetwork means that the CNI has written no configuration.
var ErrNoNetwork = errors.New("no network configuration")

// Network returns the node's own network, which containerd would use without our file, and the path of its file. It considers only
// the paths that sort after the argument.
func (c PluginConf) Network(after string) (_ *libcni.NetworkConfigList, file string, _ error) {
	dir := filepath.Dir(c.File)
	files, err := libcni.ConfFiles(dir, []string{".conf", ".conflist", ".json"}) // sorted
	if err != nil {
		return nil, "", err
	}
	first := slices.IndexFunc(files, func(file string) bool {
		return file > after && !slices.Contains(ourNames, filepath.Base(file))
	})
	if first < 0 {
		return nil, "", fmt.Errorf("%w is in %s", ErrNoNetwork, dir)
	}
	network, err := readNetwork(files[first])
	if err != nil {
		return nil, files[first], fmt.Errorf("read %s: %w", files[first], err)
	}
	return network, files[first], nil
}

// UsableNetwork is Network for CRI-O, which skips a file that is invalid, or that has a plugin which is not installed. If that
// leaves none, it returns the result of Network.
func (c PluginConf) UsableNetwork(after string, binDirs []string) (_ *libcni.NetworkConfigList, file string, _ error) {
	isMissing := func(plugin string) bool { return !isInstalled(plugin, binDirs) }
	for network, file, err := c.Network(after); file != ""; network, file, err = c.Network(file) {
		if err == nil && !slices.ContainsFunc(typesOf(network), isMissing) {
			return network, file, nil
		}
	}
	return c.Network(after)
}

func isInstalled(plugin string, binDirs []string) bool {
	return slices.ContainsFunc(binDirs, func(dir string) bool { return exists(filepath.Join(dir, plugin)) })
}

// CacheDir has libcni's record of each pod's network. In the runtime's own cache, CRI-O would take it for a second attachment.
func (c PluginConf) CacheDir() string { return filepath.Join(c.RunDir, "cache") }

func readNetwork(file string) (*libcni.NetworkConfigList, error) {
	text, err := safefile.Read(file, maxConfSize)
	if err != nil {
		return nil, err
	}
	if filepath.Ext(file) == ".conflist" {
		return libcni.NetworkConfFromFile(file) // adds the network's drop-in files
	}
	plugin, err := libcni.NetworkPluginConfFromBytes(text)
	if err != nil {
		return nil, err
	}
	return libcni.ConfListFromConf(plugin) //nolint:staticcheck // Runtimes still read files with a single plugin.
}

// Advice tells an operator what to do about a pod that keeps waiting.
func (c PluginConf) Advice() string {
	return fmt.Sprintf("If this persists, check the node's Sallyport agent: "+
		"`kubectl get pods -A -l app.kubernetes.io/component=agent --field-selector spec.nodeName=%[1]s`. "+
		"If Sallyport was removed, clean the node: "+
		"`kubectl -n kube-system debug node/%[1]s --profile=sysadmin --image=busybox -- rm -f %[2]s %[3]s`",
		c.Node, path.Join("/host", c.File), path.Join("/host", path.Dir(c.File), standbyFile))
}
