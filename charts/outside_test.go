package charts_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
)

const threeHosts = "a=2001:db8::1,a=198.51.100.1,b=198.51.100.2,c=198.51.100.3"

func outside(hosts string) string { return "http.tokenSecret=page,gateway.outside={" + hosts + "}" }

// hostFlags returns the env file of the host "a" as arguments.
func hostFlags(t *testing.T, objects []unstructured.Unstructured) (args []string) {
	env, _, _ := unstructured.NestedString(find(t, objects, "ConfigMap", "egress-sallyport-outside").Object, "data", "a.env")
	for _, m := range regexp.MustCompile(`(?m)^SALLYPORT_(\w+)="(.*)"$`).FindAllStringSubmatch(env, -1) {
		args = append(args, "--"+strings.ReplaceAll(strings.ToLower(m[1]), "_", "-")+"="+m[2])
	}
	return args
}

func hasAll(t *testing.T, args []string, want ...string) {
	t.Helper()
	for _, arg := range want {
		if !slices.Contains(args, arg) {
			t.Errorf("%s is not in %q", arg, args)
		}
	}
}

func TestOutsideGatewaysReplaceThePods(t *testing.T) {
	objects := render(t, "--set", outside(threeHosts), "--set", "gateway.vips={192.0.2.10,192.0.2.11},gateway.extraArgs={--timing=wan,--audit-start},agent.watchAllNodes=false",
		"--set", "cluster.internalCIDRs={10.0.0.0/8}")
	for _, u := range objects {
		if u.GetName() == "egress-sallyport-gateway" {
			t.Errorf("there is a %s for gateway pods", u.GetKind())
		}
	}
	hasAll(t, hostFlags(t, objects), "--node-name=a", "--node-ip=198.51.100.1", "--members=a,b,c", "--join=198.51.100.1,198.51.100.2,198.51.100.3",
		"--vip=192.0.2.10,192.0.2.11", "--outside-gateways="+threeHosts, "--http=:9871", "--timing=wan", "--audit-start=true")
	if agent := containers(t, find(t, objects, "DaemonSet", "egress-sallyport-agent"))[0]; !strings.Contains(fmt.Sprint(agent["env"]), threeHosts) {
		t.Errorf("the agents have the variables %v", agent["env"])
	}
}

func TestOutsideAndInsideGatewaysAgree(t *testing.T) {
	objects := render(t, "--set", outside("a=198.51.100.1"))
	set := find(t, objects, "StatefulSet", "egress-sallyport-gateway")
	if pods, _, _ := unstructured.NestedInt64(set.Object, "spec", "replicas"); pods != 2 {
		t.Errorf("%d pods, want 2", pods)
	}
	_, ofPods := arguments(t, containers(t, set)[0])
	for _, args := range [][]string{ofPods, hostFlags(t, objects)} {
		hasAll(t, args, "--replicas=3", "--members=a,egress-sallyport-gateway-0,egress-sallyport-gateway-1", "--join=198.51.100.1,kube:sally/sallyport.dev/gateways=egress-sallyport")
	}
	rules := func(account string) string {
		return fmt.Sprint(find(t, objects, "ClusterRole", "egress-sallyport-"+account).Object["rules"])
	}
	if rules("outside") != rules("gateway") {
		t.Errorf("the hosts may %s", rules("outside"))
	}
}

func TestOutsideGatewaysThatCannotWorkAreRefused(t *testing.T) {
	for values, want := range map[string]string{
		outside("a=a.example"):                  "give NAME=ADDRESS",
		outside("a=198.51.100.300"):             "gateway.outside: 198.51.100.300 is not an IPv4 address",
		outside("a=127.0.0.1"):                  "give a unicast address",
		outside("a=192.0.2.10"):                 "the same address as a VIP",
		outside("a=10.0.0.1,b=10.0.0.1"):        "the same address as a=10.0.0.1",
		outside(threeHosts + ",d=198.51.100.4"): "more hosts than the 3",
		"gateway.outside={a=10.0.0.1}":          "set http.tokenSecret",
	} {
		if _, err := rendering(t, "--set", values); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: %v, want %q", values, err, want)
		}
	}
}

func TestOutsideGatewaysNeverGetASecondQuorum(t *testing.T) {
	const pods = "gateway.replicas=3"
	five := outside(threeHosts+",d=10.0.0.4,e=10.0.0.5") + ",gateway.replicas=5"
	for from, changes := range map[string]map[string]string{
		pods: {outside(threeHosts): "delete statefulset"},
		outside(threeHosts): {
			pods:                                 "annotate daemonset",
			five:                                 "two quorums",
			five + ",gateway.previousReplicas=3": "<nil>",
			outside("c=10.0.0.3,b=10.0.0.2,a=10.0.0.1"): "<nil>",
			outside(threeHosts) + ",tunnel.vni=52":      "tunnel.vni: 51 cannot become 52",
		},
		outside("a=10.0.0.1"): {outside("a=10.0.0.2"): "<nil>", outside("b=10.0.0.1"): "two quorums"},
	} {
		kubeconfig := runningAs(t, func(*unstructured.Unstructured) {}, "--set", from)
		for to, want := range changes {
			if _, err := rendering(t, "--dry-run=server", "--kubeconfig", kubeconfig, "--set", to); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("from %s to %s: %v, want %q", from, to, err, want)
			}
		}
	}
}
