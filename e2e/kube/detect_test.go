package kube_test

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/sallyport/sallyport/e2e/cluster"
)

// The objects by which the chart recognizes a platform. They are written after the platforms' documentation.

func nodeOf(version, args string) string {
	return fmt.Sprintf("---\n{apiVersion: v1, kind: Node, metadata: {name: n1, annotations: {k3s.io/node-args: '%s'}}, status: {nodeInfo: {kubeletVersion: %s}}}\n", args, version)
}

const oldNode = "---\n{apiVersion: v1, kind: Node, metadata: {name: n2}, status: {nodeInfo: {kernelVersion: 5.10.0-46-amd64}}}\n"

// ciliumNode has the condition that Cilium's operator sets.
const ciliumNode = "---\n{apiVersion: v1, kind: Node, metadata: {name: n3}, status: {conditions: [{type: NetworkUnavailable, status: 'False', reason: CiliumIsUp}]}}\n"

func ciliumWith(data string) string {
	return "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: cilium-config, namespace: kube-system}, data: {" + data + "}}\n"
}

var (
	plainNode = nodeOf("v1.34.3", "")
	k3sNode   = nodeOf("v1.34.3+k3s1", `["server"]`)
)

const (
	calicoPools = `---
{apiVersion: crd.projectcalico.org/v1, kind: IPPool, metadata: {name: pods}, spec: {cidr: 10.48.0.0/16}}
---
{apiVersion: crd.projectcalico.org/v1, kind: IPPool, metadata: {name: office}, spec: {cidr: 172.20.0.0/16, disabled: true}}
---
{apiVersion: crd.projectcalico.org/v1, kind: IPPool, metadata: {name: services}, spec: {cidr: 172.21.0.0/16, allowedUses: [LoadBalancer]}}
`
	calicoEBPF  = "---\n{apiVersion: projectcalico.org/v3, kind: FelixConfiguration, metadata: {name: default}, spec: {bpfEnabled: true}}\n"
	calicoBlock = "---\n{apiVersion: crd.projectcalico.org/v1, kind: IPAMBlock, metadata: {name: b}, spec: {cidr: 10.48.0.0/26}}\n"
	openShift   = `---
apiVersion: config.openshift.io/v1
kind: Network
metadata: {name: cluster}
status: {networkType: OVNKubernetes, clusterNetwork: [{cidr: 10.132.0.0/14}], serviceNetwork: [172.31.0.0/16]}
---
{apiVersion: operator.openshift.io/v1, kind: Network, metadata: {name: cluster}, spec: {}}
`
	foreignCRD = `---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %[3]ss.%[1]s}
spec:
  group: %[1]s
  scope: Cluster
  names: {kind: %[2]s, plural: %[3]ss}
  versions: [{name: %[4]s, served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}]
`
)

// platform is an API server of its own, which a test makes look like a platform's.
type platform struct {
	*cluster.APIServer
	t *testing.T
}

func (p platform) kubectl(input string, args ...string) string {
	p.t.Helper()
	out, err := p.Kubectl(p.t.Context(), input, args...)
	if err != nil {
		p.t.Fatal(err)
	}
	return strings.TrimSpace(out)
}

// has creates the objects.
func (p platform) has(objects string) (remove func()) {
	p.t.Helper()
	p.kubectl(objects, "create", "-f", "-")
	return func() { p.kubectl(objects, "delete", "-f", "-") }
}

// serves defines kinds of other software, each given as GROUP/VERSION/KIND.
func (p platform) serves(kinds ...string) {
	p.t.Helper()
	for _, kind := range kinds {
		parts := strings.Split(kind, "/")
		p.has(fmt.Sprintf(foreignCRD, parts[0], parts[2], strings.ToLower(parts[2]), parts[1]))
	}
	p.kubectl("", "wait", "--for=condition=Established", "--timeout=5m", "crd", "--all")
}

// helm installs or upgrades, and returns the release's objects, without the record of the platform, and its notes.
func (p platform) helm(verb, chart string, options ...string) (objects, notes string, err error) {
	out, err := p.Helm(p.t.Context(), append([]string{verb, "sallyport", chart, "--output", "json",
		"--set", "gateway.vips={192.0.2.10},gossip.existingSecret=theirs,crds.install=false"}, options...)...)
	var release struct {
		Manifest string
		Hooks    []struct{ Manifest string }
		Info     struct{ Notes string }
	}
	if err == nil {
		err = json.Unmarshal([]byte(out), &release)
	}
	all := slices.DeleteFunc(strings.Split(release.Manifest, "---\n"), func(o string) bool { return strings.Contains(o, "/platform.yaml\n") })
	return fmt.Sprint(all, release.Hooks), release.Info.Notes, err
}

func (p platform) must(verb, chart string, options ...string) (objects, notes string) {
	p.t.Helper()
	objects, notes, err := p.helm(verb, chart, options...)
	if err != nil {
		p.t.Fatal(err)
	}
	return objects, notes
}

func (p platform) uninstall() {
	p.t.Helper()
	if _, err := p.Helm(p.t.Context(), "uninstall", "sallyport", "--no-hooks"); err != nil {
		p.t.Fatal(err)
	}
}

func TestPlatformDetection(t *testing.T) {
	own := cluster.TestAPIServer(t)
	platform{own, t}.serves("crd.projectcalico.org/v1/IPPool", "crd.projectcalico.org/v1/IPAMBlock", "config.openshift.io/v1/Network",
		"operator.openshift.io/v1/Network", "k3s.cattle.io/v1/Addon", "cilium.io/v2/CiliumNode",
		"projectcalico.org/v3/IPPool", "projectcalico.org/v3/IPAMBlock", "projectcalico.org/v3/FelixConfiguration")
	t.Run("a new installation", func(t *testing.T) { detects(t, own) })
	t.Run("upgrades keep what was detected", func(t *testing.T) { keepsWhatWasDetected(platform{own, t}) })
	t.Run("an upgrade from the last release keeps its settings", func(t *testing.T) { keepsTheReleasesSettings(platform{own, t}) })
}

// A detected platform gives the same objects as its files in platforms/ with the cluster's CIDRs.
func detects(t *testing.T, own *cluster.APIServer) {
	services := "cluster.internalCIDRs={" + platform{own, t}.kubectl("", "get", "servicecidr", "kubernetes", "-o", "jsonpath={.spec.cidrs[0]}") + "}"
	const mesh = `cluster-id: "5", ipam: kubernetes`
	for _, c := range []struct {
		name, objects string
		given         string   // by the user
		files         []string // with these values, they are the expected settings
		values        string
		says          string // in the notes
	}{
		{"no platform", plainNode, "", []string{}, "", "or other CIDRs than the pods', set cluster.podCIDRs"},
		{"AWS", plainNode, "cloud.provider=aws,gateway.vips={192.0.2.10\\,anchor=10.1.255.0/24}", []string{}, "", "WARNING: the Amazon VPC CNI"},
		{"k3s", k3sNode, "", []string{"k3s"}, services, `agent.cni.binDir: "/var/lib/rancher/k3s/data/cni"`},
		{"k3s, and a value that equals the default", k3sNode, "agent.cni.binDir=/opt/cni/bin", []string{"k3s"}, services, "Your own values replace the platform's: agent.cni.binDir."},
		{"k3s, without detection", k3sNode, "detectPlatform=false", []string{}, "", ""},
		{"k3s with Calico", nodeOf("v1.34.3+k3s1", `["server","--flannel-backend","none"]`) + calicoPools + calicoBlock, "", []string{"calico"}, "cluster.podCIDRs={10.48.0.0/16}", "installation: calico."},
		{"Calico 3.33 with eBPF", plainNode + strings.ReplaceAll(calicoPools+calicoBlock, "crd.projectcalico.org/v1", "projectcalico.org/v3") + calicoEBPF,
			"", []string{"calico", "calico-ebpf"}, "cluster.podCIDRs={10.48.0.0/16}", `agent.bpfDir: "/sys/fs/bpf"`},
		{"RKE2 with Canal", nodeOf("v1.34.3+rke2r1", "") + calicoPools, "", []string{"rke2"}, services, "installation: rke2."},
		{"RKE2 with Cilium", nodeOf("v1.34.3+rke2r1", "") + ciliumWith("ipam: kubernetes"), "", []string{"rke2", "cilium"}, services + ",cluster.podCIDRs=null", "installation: rke2, cilium."},
		{"OpenShift", plainNode + openShift, "", []string{"openshift"}, "cluster.podCIDRs={10.132.0.0/14},cluster.internalCIDRs={172.31.0.0/16}", "set routingViaHost"},
		{"Cilium with host routing", plainNode + ciliumWith(`cluster-pool-ipv4-cidr: 10.8.0.0/16 10.9.0.0/16, kube-proxy-replacement: "true", enable-bpf-masquerade: "true"`), "",
			[]string{"cilium"}, "cluster.podCIDRs={10.8.0.0/16,10.9.0.0/16}", `agent.bpfDir: "/sys/fs/bpf"`},
		{"Cilium with a node on Linux 5.10", plainNode + oldNode + ciliumWith(mesh), "", []string{"cilium"}, "cluster.podCIDRs=null,agent.liftMemlock=true", "agent.liftMemlock: true"},
		{"Cilium with a cluster ID and kube-proxy", plainNode + ciliumWith(mesh), "", []string{"cilium"}, "cluster.podCIDRs=null", `kernel.markMask: "0xf1f"`},
	} {
		t.Run(c.name, func(t *testing.T) {
			p := platform{own, t}
			defer p.has(c.objects)()
			got, notes, err := p.helm("install", chartFolder, "--dry-run=server", "--set", c.given)
			if err != nil {
				t.Fatalf("the installation ended with %v", err)
			}
			options := []string{"--dry-run=server", "--set", "detectPlatform=false", "--set", c.values, "--set", c.given}
			for _, file := range c.files {
				options = append(options, "-f", chartFolder+"/platforms/"+file+".yaml")
			}
			want, _ := p.must("install", chartFolder, options...)
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("the objects differ from those of %v (-want +got):\n%s", c.files, diff)
			}
			if screenLines(notes) > 24 || strings.Index(strings.TrimSpace(notes), "WARNING") > 0 {
				t.Errorf("the notes must fit on one screen, with warnings first:\n%s", notes)
			}
			if !strings.Contains(notes, c.says) || strings.Contains(notes, "Detected") != (len(c.files) > 0) {
				t.Errorf("want %q in the notes:\n%s", c.says, notes)
			}
		})
	}
}

func keepsWhatWasDetected(p platform) {
	remove := p.has(k3sNode)
	installed, _ := p.must("install", chartFolder)
	defer p.uninstall()
	remove()
	defer p.has(plainNode + ciliumWith("ipam: kubernetes"))()
	for _, how := range []string{"--reuse-values", "--reset-then-reuse-values", "--reset-values"} {
		upgraded, notes := p.must("upgrade", chartFolder, how)
		if diff := cmp.Diff(installed, upgraded); diff != "" || !strings.Contains(notes, "installation: k3s.") {
			p.t.Errorf("an upgrade with %s changed the objects:\n%s\n%s", how, diff, notes)
		}
	}
	if upgraded, _ := p.must("upgrade", chartFolder, "--set", "agent.cni.binDir=/opt/cni/bin"); !contains(upgraded, "--cni-bin-dir=/opt/cni/bin", "--cni-conf-dir=/var/lib/rancher/") {
		p.t.Errorf("a value of an upgrade does not replace the platform's, or replaces others:\n%s", upgraded)
	}
}

// releasedChart returns the directory of the last release's chart.
func (p platform) releasedChart() string {
	p.t.Helper()
	return filepath.Join(cluster.ReleasedCheckout(p.t), "charts/sallyport")
}

func keepsTheReleasesSettings(p platform) {
	defer p.has(k3sNode + oldNode + ciliumNode + ciliumWith("ipam: kubernetes"))()
	installed, _ := p.must("install", p.releasedChart())
	defer p.uninstall()
	kept := regexp.MustCompile(`--(mark-mask|rule-priority|tunnel-device|cni-bin-dir)=[^\s"]+`).FindAllString(installed, -1)
	if len(kept) == 0 {
		p.t.Fatalf("the release's objects have none of the flags:\n%s", installed)
	}
	for _, how := range []string{"--reuse-values", "--reset-then-reuse-values", "--reset-values"} {
		upgraded, notes := p.must("upgrade", chartFolder, how)
		if !strings.Contains(notes, "Detected") || !contains(upgraded, kept...) || !contains(upgraded, "--bpf-dir=/host/bpf", "SYS_RESOURCE") {
			p.t.Errorf("an upgrade with %s changed the settings:\n%s", how, notes)
		}
	}
}

// screenLines counts the lines of a text on a terminal of 80 columns.
func screenLines(text string) (n int) {
	for line := range strings.Lines(strings.TrimSpace(text)) {
		n += (len(line) + 79) / 80
	}
	return n
}
