package cni

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/containernetworking/cni/libcni"

	"github.com/sallyport/sallyport/cluster"
)

// The gate needs a container runtime that uses the first CNI configuration, and no other. The agent cannot read the runtime's
// settings, so this file looks for their effects on new pods.

const (
	// clockSkew is how far the node's clock may be behind the API server's.
	clockSkew = time.Minute
	// repeatedFile is in the run directory while the runtime runs the node's network twice for a pod.
	repeatedFile = "network-repeated"
)

// NoteRepeats records whether the runtime has attached a pod to the network a second time, as containerd does if max_conf_num is
// above 1. Our file then has the first place, the network's own file the second, and the last network has lost its place.
func (c PluginConf) NoteRepeats(network string) error {
	const sandboxIDLength = 64
	record := network + "-" + strings.Repeat("?", sandboxIDLength) + "-eth1"
	repeats, err := filepath.Glob(filepath.Join(libcni.CacheDir, "results", record))
	file := filepath.Join(c.RunDir, repeatedFile)
	if len(repeats) == 0 {
		return errors.Join(err, removeEach(file))
	}
	return writeIfChanged(file, 0o600, nil)
}

// RuntimeProblems returns what the node's pods show to be wrong with the runtime's settings.
func (g *Gate) RuntimeProblems(pods []cluster.Pod) []cluster.Problem {
	since := g.installedSince.Load()
	if since == nil || g.cfg.Manifests != "" { // a manifest's Pod need not be a container of the runtime
		return nil
	}
	object := cluster.Object{Name: "CNI " + g.cfg.ConfDir}
	if exists(filepath.Join(g.cfg.RunDir, repeatedFile)) {
		return []cluster.Problem{cluster.CNINetworkRepeated.On(object,
			"the container runtime uses several CNI configurations, so new pods get the first network twice, and lack the last one: "+
				"set containerd's max_conf_num to 1 and attach the other networks with Multus, or set agent.cni.enabled=false")}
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
	return []cluster.Problem{cluster.CNIBypassed.On(object, fmt.Sprintf(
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
