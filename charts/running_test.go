package charts_test

import (
	"log/slog"
	"strings"

	"k8s.io/client-go/tools/clientcmd"

	"github.com/sallyport/sallyport/cmd/sallyport/uninstall"
)

// Of gateways that are restarted one by one, the first has to hear those that are left.
func gatewaysGoOnHearingEachOther(r release) {
	t := r.t
	secret := func(name string, lines ...string) {
		r.kubectl("create", "secret", "generic", name, "--from-literal=lines="+strings.Join(lines, "\n"))
	}
	secretly := func(name string) string { return "gossip.existingSecret=" + name + ",gossip.existingSecretKey=lines" }
	refused := func(change, want string) {
		t.Helper()
		if err := r.helm("upgrade", "--set", change); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "delete statefulset gossip-gateway --cascade=foreground") {
			t.Errorf("%s while gateways run: %v", change, err)
		}
	}
	first, other := r.keys()[0], strings.Repeat("o", 32)
	secret("other", other)
	secret("both", other, first)
	secret("copied", first, other)
	const comment = "# Ansible managed: do not edit"
	secret("commented", "\ufeff"+comment+"\r", "  #", first+"\r", comment)
	secret("commented-other", "\ufeff"+comment, other, comment)
	refused("gossip.port=7974", "gossip.port: 7964 cannot become 7974 while gateways run")
	refused(`gateway.vips={192.0.2.9-192.0.2.11\,routed}`, "gateway.vips: 192.0.2.10 cannot change between ARP and routed while gateways run")
	if err := r.helm("upgrade", "--set", `gateway.vips={192.0.2.10,198.51.100.10\,routed}`); err != nil {
		t.Errorf("adding a routed VIP: %v", err)
	}
	refused(`gateway.vips={192.0.2.10,198.51.100.10\,routed},gateway.segmentPort=4795`, "gateway.segmentPort: 4794 cannot change while gateways run")
	refused(secretly("none"), "gossip.existingSecret: key of Secret gossip-gossip cannot become lines of Secret none")
	refused(secretly("other"), "cannot become lines of Secret other")
	refused(secretly("both"), "cannot become lines of Secret both") // it begins with one that the first has not
	if err := r.helm("upgrade", "--set", secretly("commented")); err != nil {
		t.Errorf("to the same key after a comment: %v", err)
	}
	refused(secretly("commented-other"), "cannot become lines of Secret commented-other") // a shared comment is no shared key
	for _, next := range []string{"copied", "both", "other"} {
		if err := r.helm("upgrade", "--set", secretly(next)); err != nil {
			t.Errorf("to %s: %v", next, err)
		}
	}
	r.kubectl("run", "gossip-gateway-0", "--image=none")
	state := func(s string) {
		r.kubectl("patch", "pod", "gossip-gateway-0", "--subresource=status", "--type=merge", "-p", `{"status":{"containerStatuses":[{"name":"gossip-gateway-0","state":{"`+s+`":{}}}]}}`)
	}
	state("waiting")
	if err := r.helm("upgrade", "--set", secretly("none")); err != nil {
		t.Errorf("while no gateway can start: %v", err)
	}
	state("running")
	refused("gossip.port=7974", "while gateways run")
	r.kubectl("delete", "statefulset", "gossip-gateway")
	if err := r.helm("upgrade", "--set", "gossip.port=7974"); err != nil {
		t.Errorf("with all gateways stopped: %v", err)
	}
	if args := r.kubectl("get", "statefulset", "gossip-gateway", "-o", "jsonpath={.spec.template.spec.containers[0].args}"); !strings.Contains(args, "--gossip-port=7974") {
		t.Errorf("it is there with %s", args)
	}
}

// Who applies all that is rendered has an installation, and not the end of one.
func hooksAppliedAsPlainObjectsUninstallNothing(r release) {
	t := r.t
	if _, err := r.Helm(t.Context(), "uninstall", "egress", "-n", r.namespace, "--no-hooks"); err != nil {
		t.Fatal(err)
	}
	objects, err := r.Helm(t.Context(), "template", "egress", chart, "-n", r.namespace, "--dry-run=server", "--kube-version", "1.34",
		"--set", "gateway.vips={192.0.2.10},crds.install=false,fullnameOverride="+r.namespace)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.Kubectl(t.Context(), objects, "apply", "-f", "-"); err != nil {
		t.Fatal(err)
	}
	if selector := r.kubectl("get", "daemonset", "plain-cleanup", "-o", "jsonpath={.spec.template.spec.nodeSelector}"); !strings.Contains(selector, "sallyport.dev/uninstall") {
		t.Errorf("cleaning pods are for nodes with %s: they would take the agents' ports", selector)
	}
	config, err := clientcmd.BuildConfigFromFlags("", r.Kubeconfig)
	if err != nil {
		t.Fatal(err)
	}
	u, err := uninstall.New(config, uninstall.Config{Namespace: r.namespace, Gateway: "plain-gateway", Agent: "plain-agent", Cleanup: "plain-cleanup", Timeout: 1 << 40}, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	if err := u.Run(t.Context()); err == nil || !strings.Contains(err.Error(), "--no-hooks") {
		t.Errorf("the Job says %v", err)
	}
	if left := r.kubectl("get", "statefulset,daemonset", "-o", "name"); !strings.Contains(left, "plain-gateway") || !strings.Contains(left, "plain-agent") {
		t.Errorf("left: %s", left)
	}
}

// An account that may do what the release may, and everything in one namespace. Helm 4 creates objects with the verb patch.
const installer = `
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: installer}
rules:
- {apiGroups: [""], resources: [pods, namespaces, nodes], verbs: [list, watch]}
- {apiGroups: [sallyport.dev], resources: [egressroutes, egressroutes/status], verbs: [list, watch, patch]}
- {apiGroups: [sallyport.dev], resources: ["*"], verbs: [get, list]} # for the parameters of the policy for new nodes
- {apiGroups: [events.k8s.io], resources: [events], verbs: [create]}
- {apiGroups: [networking.k8s.io], resources: [servicecidrs], verbs: [list]}
- {apiGroups: [""], resources: [services], verbs: [list, watch]}
- {apiGroups: [""], resources: [services/status], verbs: [patch]}
- {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
- {apiGroups: [""], resources: [nodes], verbs: [get, patch]}
- {apiGroups: [sallyport.dev], resources: [nodes], verbs: [release]}
- {apiGroups: [admissionregistration.k8s.io], resources: [validatingadmissionpolicies, validatingadmissionpolicybindings], verbs: [get, create, patch, delete]}
- {apiGroups: [rbac.authorization.k8s.io], resources: [clusterroles, clusterrolebindings, roles, rolebindings], verbs: [get, create, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: installer}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: installer}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: installer}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: installer, namespace: tenant}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}
subjects: [{apiGroup: rbac.authorization.k8s.io, kind: User, name: installer}]
`

// Whether there is a cluster is asked in a way that whoever can install may ask.
func whoMayGetNoNamespaceInstalls(r release) {
	t := r.t
	if _, err := r.Kubectl(t.Context(), installer, "apply", "-f", "-"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Helm(t.Context(), "uninstall", "egress", "-n", r.namespace, "--no-hooks"); err != nil {
		t.Fatal(err)
	}
	// Only the CNI plugin's role needs that permission.
	if err := r.helm("install", "--kube-as-user", "installer", "--set", "agent.cni.enabled=false"); err != nil {
		t.Error(err)
	}
}

// A controller retries at once if its object changes. A complete installation must not differ from one upgrade to the next.
func anUpgradeChangesOnlyWorkloadsThatLackPods(r release) {
	for _, pods := range []string{"0", "2", "3"} {
		r.kubectl("patch", "statefulset", r.namespace+"-gateway", "--subresource=status", "--type=merge", "-p", `{"status":{"observedGeneration":1,"replicas":`+pods+`}}`)
		r.kubectl("patch", "daemonset", r.namespace+"-agent", "--subresource=status", "--type=merge", "-p",
			`{"status":{"observedGeneration":1,"desiredNumberScheduled":3,"currentNumberScheduled":`+pods+`}}`)
		if err := r.helm("upgrade"); err != nil {
			r.t.Fatal(err)
		}
		got := strings.TrimSpace(r.kubectl("get", "statefulset,daemonset", "-o", `jsonpath={.items[*].metadata.annotations.sallyport\.dev/retry}`))
		if want := map[string]string{"0": "2 2", "2": "3 3"}[pods]; got != want {
			r.t.Errorf("with %s of 3 pods, the annotations are %q, want %q", pods, got, want)
		}
	}
}
