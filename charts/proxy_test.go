package charts_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
)

// proxies are options that give the chart these proxies, and the Service range.
func proxies(t testing.TB, text string) []string {
	t.Helper()
	file := filepath.Join(t.TempDir(), "values.yaml")
	if err := os.WriteFile(file, []byte("proxies:\n"+text+"\ncluster: {internalCIDRs: [10.96.0.0/12]}\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{"--values", file}
}

const wholeProxy = `
- name: payments
  route: payments
  users: proxy-users
  certificate: proxy-tls
  expose: {port: 3128}
  forwards: {15432: "db.partner.example:5432"}
  forwardFrom: [192.0.2.0/24]`

func TestAProxyIsAnOrdinarySelectedPod(t *testing.T) {
	objects := render(t, proxies(t, wholeProxy)...)
	const name = "egress-sallyport-proxy-payments"
	deployment := find(t, objects, "Deployment", name)
	text := func(u unstructured.Unstructured, fields ...string) string {
		t.Helper()
		value, found, err := unstructured.NestedFieldNoCopy(u.Object, fields...)
		if !found || err != nil {
			t.Errorf("%s has no %v: %v", u.GetName(), fields, err)
		}
		return fmt.Sprint(value)
	}
	if route := text(deployment, "spec", "template", "metadata", "annotations", "sallyport.dev/egress-routes"); route != "payments" {
		t.Errorf("the pods are selected by %q", route)
	}
	pod, _, _ := unstructured.NestedMap(deployment.Object, "spec", "template", "spec")
	for _, field := range []string{"hostNetwork", "priorityClassName"} {
		if _, has := pod[field]; has {
			t.Errorf("the pods have %s", field)
		}
	}
	container := containers(t, deployment)[0]
	if context := fmt.Sprint(container["securityContext"]); context != "map[allowPrivilegeEscalation:false capabilities:map[drop:[ALL]] readOnlyRootFilesystem:true]" {
		t.Errorf("a container may %s", context)
	}
	command, args := arguments(t, container)
	known := flags(t, "sallyport "+command)
	given := map[string]string{}
	for _, arg := range args {
		flag, value, _ := strings.Cut(arg, "=")
		if _, is := known[flag]; !is && flag != "--log-level" {
			t.Errorf("sallyport %s has no %s", command, flag)
		}
		given[flag] = value
	}
	for flag := range known { // anyone is the opposite of users
		if _, is := given[flag]; !is && !slices.Contains([]string{"--namespace", "--pod-ip", "--anyone", "--kubeconfig"}, flag) {
			t.Errorf("%s is not given", flag)
		}
	}
	if env := fmt.Sprint(container["env"]); env !=
		"[map[name:SALLYPORT_NAMESPACE valueFrom:map[fieldRef:map[fieldPath:metadata.namespace]]] map[name:SALLYPORT_POD_IP valueFrom:map[fieldRef:map[fieldPath:status.podIPs]]]]" {
		t.Errorf("the environment has %s", env)
	}
	if given["--internal-cidr"] != "10.96.0.0/12,192.0.2.10/32" || given["--forward"] != "15432=db.partner.example:5432" || given["--forward-from"] != "192.0.2.0/24" {
		t.Errorf("arguments %q", args)
	}
	if ports := text(find(t, objects, "Service", name), "spec", "ports"); !strings.Contains(ports, "port:3128") || !strings.Contains(ports, "port:15432") {
		t.Errorf("the Service has %s", ports)
	}
	outside := find(t, objects, "Service", name+"-vip")
	if class := text(outside, "spec", "loadBalancerClass"); class != "sallyport.dev/vip" || outside.GetAnnotations()["sallyport.dev/egress-routes"] != "payments" {
		t.Errorf("the Service for callers outside: %v", outside)
	}
	if policy := text(outside, "spec", "ipFamilyPolicy"); policy != "PreferDualStack" {
		t.Errorf("callers outside are answered in the families of %s", policy)
	}
	if rules := text(find(t, objects, "ClusterRole", "egress-sallyport-proxy"), "rules"); rules !=
		"[map[apiGroups:[sallyport.dev] resources:[egressroutes] verbs:[list watch]] map[apiGroups:[] resources:[nodes] verbs:[list watch]] "+
			"map[apiGroups:[] resourceNames:[sally] resources:[namespaces] verbs:[list watch]] map[apiGroups:[] resources:[pods namespaces] verbs:[list watch]]]" {
		t.Errorf("its account may %s", rules)
	}
	find(t, objects, "PodDisruptionBudget", name)
}

// Unquoted, YAML reads these names as numbers and booleans. Port 3128 is free in a proxy that has only forwards.
func TestAProxysNamesStayStrings(t *testing.T) {
	objects := render(t, proxies(t, `
- {name: "8583", route: "8583", users: "1", certificate: "true", expose: {port: 3128}}
- {name: "no", route: "no", forwards: {3128: "squid.partner.example:3128"}}`)...)
	deployment := find(t, objects, "Deployment", "egress-sallyport-proxy-8583")
	outside := find(t, objects, "Service", "egress-sallyport-proxy-8583-vip")
	for _, err := range []error{
		runtime.DefaultUnstructuredConverter.FromUnstructured(deployment.Object, &appsv1.Deployment{}),
		runtime.DefaultUnstructuredConverter.FromUnstructured(outside.Object, &corev1.Service{}),
	} {
		if err != nil {
			t.Error(err)
		}
	}
	service := find(t, objects, "Service", "egress-sallyport-proxy-no")
	if name := service.GetLabels()["sallyport.dev/proxy"]; name != "no" {
		t.Errorf("the label is %q", name)
	}
}

func TestWithoutProxiesTheChartHasNothingOfThem(t *testing.T) {
	for _, u := range render(t) {
		if strings.Contains(u.GetName(), "proxy") {
			t.Errorf("%s %s", u.GetKind(), u.GetName())
		}
	}
}

func TestProxiesThatAreRefused(t *testing.T) {
	for values, want := range map[string]string{
		"- {name: payments, users: a}":                                             "route",
		"- {name: payments, route: payments}":                                      "payments has no users: name the Secret",
		"- {name: payments, route: payments, users: a, anyone: true}":              "payments has both users and anyone=true",
		"- {name: a, route: a, forwards: {9874: 'a:1'}}":                           "forward 9874 is the port of the pod's metrics",
		"- {name: a, route: a, anyone: true, forwards: {3128: 'a:1'}}":             "forward 3128 is the port of the proxy itself",
		"- {name: a, route: a, forwards: {65536: 'a:1'}}":                          "forward 65536 is not a port",
		"- {name: a, route: a, forwards: {db: 'a:1'}}":                             "forward db is not a port",
		"- {name: a, route: a, users: a}\n- {name: a, route: b, users: a}":         "two proxies are named a",
		"- {name: Payments, route: payments, users: a}":                            "name",
		"- {name: a, route: payments, users: a, expose: {port: 3128}}":             "give it a certificate, or expose.plain=true",
		"- {name: a, route: payments, forwards: {5432: db}}":                       "forwards",
		"- {name: a, route: payments, forwards: {1: 'a:1'}, expose: {port: 3128}}": "serves only forwards",
		"- {name: " + strings.Repeat("a", 40) + ", route: payments, users: a}":     "give the proxy a shorter name",
	} {
		if _, err := rendering(t, proxies(t, values)...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", values, err, want)
		}
	}
	options := []string{"--set", "proxies[0].name=a,proxies[0].route=a,proxies[0].users=a"}
	if _, err := rendering(t, options...); err == nil || !strings.Contains(err.Error(), "give it in cluster.internalCIDRs, such as 10.96.0.0/12") {
		t.Errorf("without the Service range: %v", err)
	}
}
