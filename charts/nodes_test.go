package charts_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

func TestOnlyGatewaysGetTheNodesOfAVIP(t *testing.T) {
	const vip = "192.0.2.11,zone=a,node=example.com/egress=pci,node=gw-1,prefer=n4"
	objects := render(t, "--set-json", `gateway.vips=["`+vip+`"]`, "--set", "gateway.groupLabel=example.com/egress")
	gateways := find(t, objects, "StatefulSet", "egress-sallyport-gateway")
	if _, args := arguments(t, containers(t, gateways)[0]); !slices.Contains(args, "--vip="+vip) {
		t.Errorf("gateway: %v", args)
	}
	// A change of these options need not restart the agents.
	if _, args := arguments(t, containers(t, find(t, objects, "DaemonSet", "egress-sallyport-agent"))[0]); !slices.Contains(args, "--vip=192.0.2.11,zone=a") {
		t.Errorf("agent: %v", args)
	}
	spread, _, _ := unstructured.NestedSlice(gateways.Object, "spec", "template", "spec", "topologySpreadConstraints")
	if !strings.Contains(fmt.Sprint(spread), "topologyKey:example.com/egress whenUnsatisfiable:DoNotSchedule") {
		t.Errorf("the scheduler gets only %v", spread)
	}
}

func TestZonesAsGroupsGiveOneConstraint(t *testing.T) {
	gateways := find(t, render(t, "--set", "gateway.groupLabel=topology.kubernetes.io/zone"), "StatefulSet", "egress-sallyport-gateway")
	spread, _, _ := unstructured.NestedSlice(gateways.Object, "spec", "template", "spec", "topologySpreadConstraints")
	if len(spread) != 1 || !strings.Contains(fmt.Sprint(spread), "DoNotSchedule") {
		t.Errorf("an upgrade would merge %v", spread)
	}
}

func aVIPKeepsItsNodesThroughDrainsAndRollouts(r release) {
	t := r.t
	for j, group := range []string{"a", "a", "b", "b"} {
		node := fmt.Sprintf(`{"apiVersion":"v1","kind":"Node","metadata":{"name":"g%d","labels":{"egress":%q,"role":"gateway","kubernetes.io/os":"linux"}}}`, j+1, group)
		if _, err := r.Kubectl(t.Context(), node, "create", "-f", "-"); err != nil {
			t.Fatal(err)
		}
	}
	defer r.kubectl("delete", "nodes", "-l", "role=gateway")
	const byLabel = "gateway.groupLabel=egress,gateway.replicas=3"
	for _, step := range []struct{ nodes, values, refusal string }{
		{"node=egress=a", "gateway.nodeSelector.role=gateway", "match exactly 3 nodes"},
		{"node=egress=typo", byLabel, ""},                      // the first gateway stops this rollout
		{"node=egress=typo", byLabel, "no Node matches node="}, // as after a label was lost
		{"node=egress=a", byLabel, ""},
		{"node=egress=typo", byLabel, "no Node matches node="},
		{"node=egress=b", byLabel, "cannot go from g1, g2 to g3, g4 in one upgrade"},
		{"node=g2,node=g3", byLabel, "cannot go from g1, g2 to g2, g3 in one upgrade"},
		{"node=g1,node=g2", byLabel, ""},
		{"node=g1,node=g2,node=egress=b", byLabel, ""},
		{"node=egress=b", byLabel, ""},
	} {
		err := r.helm("upgrade", "--set", `gateway.vips={192.0.2.10-192.0.2.11\,`+strings.ReplaceAll(step.nodes, ",", `\,`)+"}", "--set", step.values)
		if (err == nil) != (step.refusal == "") || !strings.Contains(fmt.Sprint(err), step.refusal) {
			t.Errorf("%s: %v, want %q", step.nodes, err, step.refusal)
		}
	}
}

func TestAGroupsPodsDoNotDependOnTheOtherGroups(t *testing.T) {
	for vips, want := range map[string]string{
		`"192.0.2.10,node=egress=shared","192.0.2.11,node=egress=pci,node=egress=new"`: "maxSkew:4 minDomains:1000",
		`"192.0.2.10","192.0.2.11,node=egress=pci"`:                                    "maxSkew:1 nodeTaintsPolicy:Honor",
	} {
		objects := render(t, "--set-json", "gateway.vips=["+vips+"]", "--set", "gateway.groupLabel=egress,gateway.replicas=7")
		spread, _, _ := unstructured.NestedSlice(find(t, objects, "StatefulSet", "egress-sallyport-gateway").Object, "spec", "template", "spec", "topologySpreadConstraints")
		if !strings.Contains(fmt.Sprint(spread), want) {
			t.Errorf("%s: the scheduler gets %v, want %s", vips, spread, want)
		}
	}
}

// A node that has just died still looks ready, so the scheduler may give it the uninstall's pod.
func TestTheUninstallJobLeavesADeadNode(t *testing.T) {
	for _, policies := range []string{"true", "false"} {
		job := fmt.Sprint(find(t, render(t, "--set", "admissionPolicies="+policies), "Job", "egress-sallyport-uninstall").Object)
		for _, want := range []string{
			"backoffLimit:2", "terminationGracePeriodSeconds:0", "effect:NoExecute key:node.kubernetes.io/unreachable value:never",
		} {
			if !strings.Contains(job, want) {
				t.Errorf("with admissionPolicies=%s, the Job lacks %s", policies, want)
			}
		}
	}
}
