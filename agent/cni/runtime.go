package cni

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/safefile"
)

// The gate needs a container runtime that uses the first CNI configuration, and no other. The agent cannot read the runtime's
// settings. So the plugin reads those of containerd, and the agent looks for pods that have not passed the plugin.

const (
	// clockSkew is how far the node's clock may be behind the API server's.
	clockSkew = time.Minute
	// severalFile is in the run directory once the plugin has found that the runtime uses several configurations. The agent then
	// keeps the plugin uninstalled until its next start.
	severalFile = "several-configurations"
)

var maxConfNum = regexp.MustCompile(`(?m)^\s*max_conf_num\s*=\s*(\d+)`)

// ErrSeveralConfigurations means that containerd would run the node's network twice for a pod: by our file, and by its own. With
// most CNIs, no pod could then start.
var ErrSeveralConfigurations = errors.New("containerd uses several CNI configurations")

// CheckRuntime returns ErrSeveralConfigurations, and tells the agent, if the command line is that of such a containerd.
func (c PluginConf) CheckRuntime(commandLine []string) error {
	if filepath.Base(commandLine[0]) != "containerd" {
		return nil
	}
	flags := pflag.NewFlagSet("containerd", pflag.ContinueOnError)
	flags.ParseErrorsAllowlist.UnknownFlags = true
	file := flags.StringP("config", "c", "/etc/containerd/config.toml", "")
	_ = flags.Parse(commandLine[1:])                 // containerd has accepted them
	settings, _ := safefile.Read(*file, maxConfSize) // without the file, containerd has its defaults
	if found := maxConfNum.FindSubmatch(settings); found == nil || string(found[1]) == "1" {
		return nil
	}
	return errors.Join(ErrSeveralConfigurations, writeIfChanged(filepath.Join(c.RunDir, severalFile), 0o600, nil))
}

// standAside removes our configuration if the plugin has asked for that, and reports whether it has.
func (g *Gate) standAside() bool {
	if !exists(filepath.Join(g.cfg.RunDir, severalFile)) {
		return false
	}
	g.filesMu.Lock()
	defer g.filesMu.Unlock()
	g.installedSince.Store(nil)
	g.report(removeConfigurations(g.cfg.ConfDir, ourNames...), cluster.CNISeveralConfigurations.On(cluster.Object{Name: "CNI " + g.cfg.ConfDir},
		"selected pods do not wait for the agent, because the CNI plugin cannot work while containerd uses several CNI configurations: "+
			"set containerd's max_conf_num to 1 and restart the agent, or set agent.cni.enabled=false"))
	return true
}

// RuntimeProblems reports a pod that has started without the plugin.
func (g *Gate) RuntimeProblems(pods []cluster.Pod) []cluster.Problem {
	since := g.installedSince.Load()
	if since == nil || g.cfg.Manifests != "" { // a manifest's Pod need not be a container of the runtime
		return nil
	}
	// Each ADD and DEL of the plugin changes this directory.
	lastCall := *since
	if records, err := os.Stat(filepath.Join(g.conf.CacheDir(), "results")); err == nil && records.ModTime().After(lastCall) {
		lastCall = records.ModTime()
	}
	i := slices.IndexFunc(pods, func(pod cluster.Pod) bool { return g.hasNewSandbox(pod, lastCall.Add(clockSkew)) })
	if i < 0 {
		return nil
	}
	return []cluster.Problem{cluster.CNIBypassed.On(cluster.Object{Name: "CNI " + g.cfg.ConfDir}, fmt.Sprintf(
		"Pod %s/%s has started without Sallyport's CNI plugin, so selected pods do not wait for the agent: "+
			"set agent.cni.confDir and agent.cni.binDir to the container runtime's directories, and unset CRI-O's cni_default_network "+
			"(a node whose clock is over a minute late looks the same)", pods[i].Namespace, pods[i].Name))}
}

// hasNewSandbox reports whether the runtime must have run the CNI for the pod after a time.
func (g *Gate) hasNewSandbox(pod cluster.Pod, after time.Time) bool {
	if pod.Node != g.cfg.Node || pod.HostNetwork || len(pod.Addrs) == 0 {
		return false
	}
	isMirror := strings.HasSuffix(pod.Name, "-"+pod.Node) // the kubelet may create it long after its static pod
	return !isMirror && pod.Created.After(after)
}
