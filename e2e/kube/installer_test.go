package kube_test

import (
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cluster"
)

// installer has the least permissions that install the chart: the release's namespace, and the chart's cluster-wide objects.
const installer = `
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: installer}
rules:
- {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles, clusterrolebindings], verbs: ["*"]}
- {apiGroups: [admissionregistration.k8s.io], resources: [validatingadmissionpolicies, validatingadmissionpolicybindings], verbs: ["*"]}
- {apiGroups: [sallyport.dev], resources: ["*"], verbs: [get, list]} # for the parameters of the policy for new nodes
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: installer}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: installer}
subjects: [{kind: User, name: installer}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: installer, namespace: default}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{kind: User, name: installer}]
`

const asInstaller = "--kube-as-user=installer"

func TestHelmNeedsNoPermissionsInKubeSystem(t *testing.T) {
	own := cluster.TestAPIServer(t)
	p := platform{own, t}
	p.has(installer + plainNode)
	awaitPermission := func(verb, resource string) {
		await.True(t, "the permission for "+resource, func() bool {
			_, err := own.Kubectl(t.Context(), "", "auth", "can-i", verb, resource, "--as=installer")
			return err == nil
		})
	}
	awaitPermission("create", "secrets")
	upgrade := func(t *testing.T) (objects string) {
		p := platform{own, t}
		p.must("install", p.releasedChart(), asInstaller, "--set", "detectPlatform=false")
		defer p.uninstall()
		objects, _ = p.must("upgrade", chartFolder, asInstaller, "--reset-values")
		return objects
	}
	t.Run("install", func(t *testing.T) { platform{own, t}.must("install", chartFolder, asInstaller, "--dry-run=server") })
	t.Run("upgrade", func(t *testing.T) { upgrade(t) })

	p.serves("cilium.io/v2/CiliumNode")
	p.kubectl("", "patch", "clusterrole", "installer", "--type=json",
		"--patch", `[{"op": "add", "path": "/rules/-", "value": {"apiGroups": [""], "resources": ["nodes"], "verbs": ["list"]}}]`)
	awaitPermission("list", "nodes")
	t.Run("upgrade beside the CRDs that Cilium has left", func(t *testing.T) {
		if strings.Contains(upgrade(t), "--bpf-dir=") {
			t.Error("the agents get the BPF file system")
		}
	})
	p.has(ciliumNode + ciliumWith("ipam: kubernetes"))
	t.Run("upgrade beside Cilium", func(t *testing.T) {
		if !strings.Contains(upgrade(t), "--bpf-dir=") {
			t.Error("the agents do not get the BPF file system")
		}
	})
	t.Run("an installation beside Cilium says how to go on", func(t *testing.T) {
		p := platform{own, t}
		if _, _, err := p.helm("install", chartFolder, asInstaller, "--dry-run=server"); err == nil || !contains(err.Error(), "cilium-config", "set detectPlatform=false") {
			t.Errorf("the installation ended with %v", err)
		}
		p.must("install", chartFolder, asInstaller, "--dry-run=server", "--set", "detectPlatform=false")
	})
}

// With the plugin off, null directories mount the default ones, from which the agents remove the plugin. Agents that mount
// none stay as they are.
func TestNullCNIDirectoriesKeepTheirMeaning(t *testing.T) {
	skipRepeat(t)
	p := platform{cluster.TestAPIServer(t), t}
	const null = "--set=agent.cni.enabled=false,agent.cni.confDir=null,agent.cni.binDir=null"
	for before, mounted := range map[string]bool{strings.ReplaceAll(null, "null", ""): false, null: true} {
		installed, _ := p.must("install", p.releasedChart(), before)
		first, _ := p.must("upgrade", chartFolder, null)
		second, _ := p.must("upgrade", chartFolder, "--reset-then-reuse-values")
		for step, objects := range []string{installed, first, second} {
			if strings.Contains(objects, "/etc/cni/net.d") != mounted {
				t.Errorf("%s after %d upgrades: want the CNI's directories mounted: %t", before, step, mounted)
			}
		}
		p.uninstall()
	}
	for _, mixed := range []string{"agent.cni.confDir=null,agent.cni.binDir=", "agent.cni.confDir=,agent.cni.binDir=null"} {
		if objects, _ := p.must("install", chartFolder, "--dry-run=server", "--set=agent.cni.enabled=false,"+mixed); strings.Contains(objects, "name: cni-conf") {
			t.Errorf("%s mounts the CNI's directories", mixed)
		}
	}
}
