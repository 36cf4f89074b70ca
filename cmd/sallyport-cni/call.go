package main

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/skel"
	"github.com/containernetworking/cni/pkg/types"
	"github.com/containernetworking/cni/pkg/version"

	"github.com/sallyport/sallyport/agent/cni"
	"github.com/sallyport/sallyport/agent/cni/admit"
)

// outerEnv names the configuration that an outer call of the plugin runs. If other software has copied our file into that one, the
// inner call continues with the next configuration, and so cannot loop.
const outerEnv = "SALLYPORT_CNI_OUTER"

// call is one call of the plugin, and its translation into a call of the node's own network.
type call struct {
	conf types.PluginConf
	own  cni.PluginConf
	// network is nil if the plugin is chained in other software's list, where release 0.8.0 has left it. It does nothing there.
	network *libcni.NetworkConfigList
	runner  *libcni.CNIConfig
	runtime *libcni.RuntimeConf
}

func newCall(args *skel.CmdArgs) (call, error) {
	c, err := parseCall(args)
	if err != nil {
		return c, types.NewError(types.ErrDecodingFailure, "sallyport: read the configuration: "+err.Error(), "")
	}
	if c.own.RunDir == "" {
		return c, nil
	}
	binDirs := filepath.SplitList(args.Path)
	c.runner = libcni.NewCNIConfigWithCacheDir(binDirs, c.own.CacheDir(), nil)
	var added []byte // the configuration with which the pod was added
	if command := os.Getenv("CNI_COMMAND"); command == "DEL" || command == "CHECK" {
		attachments, _ := c.runner.GetCachedAttachments(args.ContainerID) // the cache only improves a DEL
		if i := slices.IndexFunc(attachments, func(a *libcni.NetworkAttachment) bool { return a.IfName == args.IfName }); i >= 0 {
			added = attachments[i].Config
		} else { // the pod is older than our file or than the boot, so only the runtime's own cache has its result
			c.runner = libcni.NewCNIConfig(binDirs, nil)
		}
	}
	network, file, err := findNetwork(c.own, binDirs, added)
	if err != nil {
		return c, fmt.Errorf("sallyport: find the node's own network: %w", err)
	}
	network.Plugins = append(network.Plugins, c.own.StillCarried(network, binDirs)...)
	c.network = network
	return c, os.Setenv(outerEnv, file)
}

// findNetwork returns the network that the calling runtime would use without our file. containerd always takes the first one. CRI-O
// takes the first usable one, and for an existing pod the one that it was added with.
func findNetwork(own cni.PluginConf, binDirs []string, added []byte) (_ *libcni.NetworkConfigList, file string, _ error) {
	after := os.Getenv(outerEnv)
	if runtime, _ := os.ReadFile(fmt.Sprintf("/proc/%d/comm", os.Getppid())); string(runtime) != "crio\n" {
		return own.Network(after)
	}
	network, file, err := own.UsableNetwork(after, binDirs)
	if added != nil {
		network, err = libcni.NetworkConfFromBytes(added)
	}
	return network, file, err
}

// runtimeCommandLine returns the words of the parent's command line. It has at least one.
func runtimeCommandLine() []string {
	words, _ := os.ReadFile(fmt.Sprintf("/proc/%d/cmdline", os.Getppid()))
	return strings.Split(string(words), "\x00")
}

// parseCall reads what the runtime has sent.
func parseCall(args *skel.CmdArgs) (c call, _ error) {
	var capabilities struct {
		Args map[string]json.RawMessage `json:"runtimeConfig"`
	}
	for _, part := range []any{&c.conf, &c.own, &capabilities} {
		if err := json.Unmarshal(args.StdinData, part); err != nil {
			return c, err
		}
	}
	c.runtime = &libcni.RuntimeConf{ContainerID: args.ContainerID, NetNS: args.Netns, IfName: args.IfName, CapabilityArgs: map[string]any{}}
	for name, value := range capabilities.Args {
		c.runtime.CapabilityArgs[name] = value
	}
	for one := range strings.SplitSeq(args.Args, ";") {
		if key, value, is := strings.Cut(one, "="); is {
			c.runtime.Args = append(c.runtime.Args, [2]string{key, value})
		}
	}
	if c.own.RunDir == "" {
		return c, version.ParsePrevResult(&c.conf)
	}
	return c, nil
}

func (c call) sandbox(addrs []netip.Addr) admit.Sandbox {
	args := map[string]string{}
	for _, arg := range c.runtime.Args {
		args[arg[0]] = arg[1]
	}
	return admit.Sandbox{
		ID: c.runtime.ContainerID, Namespace: args["K8S_POD_NAMESPACE"], Name: args["K8S_POD_NAME"], UID: args["K8S_POD_UID"], Addrs: addrs,
	}
}
