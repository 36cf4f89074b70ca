package charts_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

// A sooner SYN costs the agents one capability and one folder, the fast path that capability.
func TestBPFTakesWhatItNeedsAndOnlyThen(t *testing.T) {
	for _, c := range []struct {
		options             []string
		capabilities, paths string
	}{
		{nil, "[NET_ADMIN NET_RAW DAC_OVERRIDE BPF]", "[]"},
		{[]string{"--set", "agent.fastPath=false"}, "[NET_ADMIN NET_RAW DAC_OVERRIDE]", "[]"},
		{[]string{"--set", "agent.fastPath=false", "--set", "agent.synRetry=100ms"}, "[NET_ADMIN NET_RAW DAC_OVERRIDE BPF]", "[/sys/fs/cgroup]"},
		{[]string{"--set", "agent.fastPath=false", "--set", "agent.requestRetry=30ms"}, "[NET_ADMIN NET_RAW DAC_OVERRIDE BPF]", "[/sys/fs/cgroup]"},
		{[]string{"--set", "agent.fastPath=false", "-f", chart + "/platforms/cilium.yaml"}, "[NET_ADMIN NET_RAW DAC_OVERRIDE BPF]", "[/sys/fs/bpf]"},
		{[]string{"--set", "agent.liftMemlock=true"}, "[NET_ADMIN NET_RAW DAC_OVERRIDE BPF SYS_RESOURCE]", "[]"},
		{[]string{"--set", "agent.fastPath=true"}, "[NET_ADMIN NET_RAW DAC_OVERRIDE BPF]", "[]"},
	} {
		agent := find(t, render(t, c.options...), "DaemonSet", "egress-sallyport-agent")
		container := containers(t, agent)[0]
		added, _, err := unstructured.NestedStringSlice(container, "securityContext", "capabilities", "add")
		if err != nil || fmt.Sprint(added) != c.capabilities {
			t.Errorf("%v: capabilities %v, %v, want %s", c.options, added, err, c.capabilities)
		}
		gateway := containers(t, find(t, render(t, c.options...), "StatefulSet", "egress-sallyport-gateway"))[0]
		_, args := arguments(t, gateway)
		added, _, err = unstructured.NestedStringSlice(gateway, "securityContext", "capabilities", "add")
		mode := "--fast-path=auto"
		for _, o := range c.options {
			if _, value, is := strings.Cut(o, "agent.fastPath="); is {
				mode = "--fast-path=" + value
			}
		}
		if err != nil || !slices.Contains(added, "BPF") || !slices.Contains(args, mode) {
			t.Errorf("%v: the gateways' capabilities %v, %v, and arguments %v", c.options, added, err, args)
		}
		volumes, _, err := unstructured.NestedSlice(agent.Object, "spec", "template", "spec", "volumes")
		if err != nil {
			t.Fatal(err)
		}
		paths := []string{}
		for _, v := range volumes {
			if path, _, _ := unstructured.NestedString(v.(map[string]any), "hostPath", "path"); strings.HasPrefix(path, "/sys") {
				paths = append(paths, path)
			}
		}
		if fmt.Sprint(paths) != c.paths {
			t.Errorf("%v: folders of the kernel %v, want %s", c.options, paths, c.paths)
		}
		_, args = arguments(t, container)
		if !slices.Contains(args, mode) || slices.Contains(args, "--syn-retry=100ms") != slices.Contains(c.options, "agent.synRetry=100ms") ||
			slices.Contains(args, "--request-retry=30ms") != slices.Contains(c.options, "agent.requestRetry=30ms") {
			t.Errorf("%v: arguments %v", c.options, args)
		}
	}
}
