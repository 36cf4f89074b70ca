package kube_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/host/status/conditions"
)

// consent lets a partner call at port 443 of the VIP.
func consent(t testing.TB, route string) {
	t.Helper()
	kubectl(t, fmt.Sprintf(`{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: %s},
spec: {vip: %s, namespaceSelector: {}, callbacks: [{from: [198.51.100.0/24], ports: [{port: 443}]}]}}`, route, vip), "apply", "-f", "-")
}

// addService makes a Service that answers at the VIP of the route payments, until the test ends.
func addService(t testing.TB, name string, port int) {
	t.Helper()
	kubectl(t, fmt.Sprintf(`{apiVersion: v1, kind: Service, metadata: {name: %s, annotations: {sallyport.dev/egress-routes: payments}},
spec: {type: LoadBalancer, loadBalancerClass: sallyport.dev/vip, allocateLoadBalancerNodePorts: false, ports: [{port: %d, targetPort: 8443}]}}`, name, port), "apply", "-f", "-")
	t.Cleanup(func() { kubectl(t, "", "delete", "service", name, "--ignore-not-found") })
}

// ready makes the addresses those of the Service's ready pods, as Kubernetes' controller does.
func ready(t testing.TB, service string, addrs ...string) {
	t.Helper()
	var endpoints []string
	for _, a := range addrs {
		endpoints = append(endpoints, fmt.Sprintf("{addresses: [%s], conditions: {ready: true}}", a))
	}
	kubectl(t, fmt.Sprintf(`{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: %s-1, labels: {kubernetes.io/service-name: %[1]s}},
addressType: IPv4, ports: [{name: "", port: 8443}], endpoints: [%s]}`, service, strings.Join(endpoints, ", ")), "apply", "-f", "-")
	t.Cleanup(func() { kubectl(t, "", "delete", "endpointslice", service+"-1", "--ignore-not-found") })
}

func services(s cluster.Snapshot) string {
	return names(s.Services, func(s cluster.Service) string { return fmt.Sprint(s.Name, s.Ports) })
}

func TestServicesAreFollowedOnceARouteHasCallbacks(t *testing.T) {
	api := admin(t)
	api.addNode(t, 1)
	addRoute(t, "payments", vip.String(), "203.0.113.0/24")
	addService(t, "hooks", 443)
	ready(t, "hooks", "10.244.1.2")
	kubectl(t, "{apiVersion: v1, kind: Service, metadata: {name: others}, spec: {type: LoadBalancer, ports: [{port: 443}]}}", "apply", "-f", "-")
	t.Cleanup(func() { kubectl(t, "", "delete", "service", "others") })
	v := watch(t, as(t, gatewayAccount), "")
	await.True(t, "the first view", func() bool { return v.delivered() > 0 })
	if s := v.last(); len(s.Services) > 0 {
		t.Errorf("followed without callbacks: %+v", s.Services)
	}
	consent(t, "payments")
	await.True(t, "the Service", func() bool { return services(v.last()) == "hooks[{tcp 443 [10.244.1.2:8443]}]" })
	ready(t, "hooks", "10.244.1.2", "10.244.1.3")
	await.True(t, "the second pod", func() bool { return strings.Contains(services(v.last()), "10.244.1.3:8443") })

	before := v.delivered()
	ready(t, "others", "10.244.1.9")
	ready(t, "hooks", "10.244.1.3")
	await.True(t, "that the first pod is gone", func() bool { return services(v.last()) == "hooks[{tcp 443 [10.244.1.3:8443]}]" })
	if s := v.since(before)[0]; services(s) != services(v.last()) {
		t.Errorf("another Service's pods made a view: %s", services(s))
	}
	kubectl(t, "", "delete", "service", "hooks")
	await.True(t, "that the Service is gone", func() bool { return services(v.last()) == "" })

	// All are in the first view of a gateway that starts anew: what it does not see it would cut off.
	addService(t, "hooks", 443)
	again := watch(t, as(t, gatewayAccount), "")
	await.True(t, "its first view", func() bool { return again.delivered() > 0 })
	if s := services(again.since(0)[0]); s != "hooks[{tcp 443 [10.244.1.3:8443]}]" {
		t.Errorf("the first view has Services %q", s)
	}
	if problems := append(v.Problems(), again.Problems()...); len(problems) > 0 {
		t.Errorf("problems %v", problems)
	}
}

// An agent reads Services only if the pods of its node may call a VIP. It gets all that their calls depend on.
func TestAnAgentFollowsServicesForHairpin(t *testing.T) {
	api := admin(t)
	api.addNode(t, 1)
	consent(t, "payments")
	addService(t, "hooks", 443)
	kubectl(t, "", "patch", "service", "hooks", "-p", `{"spec":{"sessionAffinity":"ClientIP","sessionAffinityConfig":{"clientIP":{"timeoutSeconds":60}},`+
		`"loadBalancerSourceRanges":[" 10.244.0.0/16 "]}}`)
	ready(t, "hooks", "10.244.2.2")
	kubectl(t, "", "patch", "endpointslice", "hooks-1", "-p", `{"endpoints":[{"addresses":["10.244.2.2"],"conditions":{"ready":false,"serving":true,"terminating":true}}]}`)
	v := watch(t, as(t, agentAccount), "n1")
	await.True(t, "the first view", func() bool { return v.delivered() > 0 })
	if s := v.last(); len(s.Services) > 0 || len(s.Problems) > 0 {
		t.Errorf("although only a partner may call: Services %+v, problems %v", s.Services, s.Problems)
	}
	kubectl(t, "", "patch", "egressroute", "payments", "--type=json", "-p", `[{"op":"add","path":"/spec/callbacks/0/from/-","value":"10.244.0.0/16"}]`)
	await.True(t, "the Service", func() bool { return services(v.last()) == "hooks[{tcp 443 [10.244.2.2:8443]}]" })
	if s := v.last().Services[0]; fmt.Sprint(s.Affinity, s.Sources) != "1m0s [10.244.0.0/16]" {
		t.Errorf("affinity %s, sources %v", s.Affinity, s.Sources)
	}
}

func TestWhoMayNotReadServicesDoesWithout(t *testing.T) {
	api := admin(t)
	api.addNode(t, 1)
	consent(t, "payments")
	addService(t, "hooks", 443)
	kubectl(t, partly, "apply", "-f", "-")
	kubectl(t, "", "patch", "clusterrole", "partly", "--type=json", "-p", granted)
	v := watch(t, as(t, "partly"), "")
	for _, plural := range []string{"services", "endpointslices"} {
		await.True(t, "the problem of "+plural, func() bool {
			message, is := v.problem("API resource " + plural)
			return is && contains(message, "partly", "list", "watch", "account")
		})
	}
	await.True(t, "a view all the same", func() bool { return routes(v.last()) == "payments" })
	kubectl(t, "", "patch", "clusterrole", "partly", "--type=json", "-p",
		`[{"op":"add","path":"/rules/-","value":{"apiGroups":["","discovery.k8s.io"],"resources":["services","endpointslices"],"verbs":["list","watch"]}}]`)
	await.True(t, "the Service", func() bool { return services(v.last()) == "hooks[{tcp 443 []}]" && len(v.Problems()) == 0 })
}

// answersAt makes the replica's plan have the Services answer at the VIP.
func answersAt(names ...string) func(*conditions.ReplicaState) {
	return func(s *conditions.ReplicaState) {
		s.Plan.Callbacks, s.Problems = nil, nil
		for _, name := range names {
			s.Plan.Callbacks = append(s.Plan.Callbacks, cluster.PlannedCallback{VIP: vip, Protocol: cluster.TCP, Port: 443, Service: "default/" + name})
		}
	}
}

// service gives the ways to the Service in its status, its version and its UID.
func service(t *testing.T, name string) (at, version, uid string) {
	t.Helper()
	out, err := server.Kubectl(t.Context(), "", "get", "service", name, "-o",
		"jsonpath={range .status.loadBalancer.ingress[*]}{.ip} {.ipMode}{end}|{.metadata.resourceVersion}|{.metadata.uid}")
	if err != nil {
		t.Fatal(err)
	}
	parts := strings.Split(out, "|")
	return parts[0], parts[1], parts[2]
}

func TestTheHolderSaysAtWhichVIPAServiceAnswers(t *testing.T) {
	admin(t)
	consent(t, "payments")
	addService(t, "hooks", 443)
	addService(t, "refused", 8080)
	first, second := holder("gw-0", "n1", "payments"), holder("gw-1", "n2", "payments")
	second.see(standby("gw-0"))
	for _, e := range []*eyes{first, second} {
		e.see(answersAt("hooks"))
		e.see(func(s *conditions.ReplicaState) {
			s.Problems = []cluster.Problem{{
				Object: cluster.KindService.Named("default/refused"), Field: "spec.ports[port=8080]", Reason: cluster.NotAllowed, Message: "use port 443",
			}}
		})
		write(t, e)
	}
	const proxy = "192.0.2.10 Proxy"
	await.True(t, "the VIP", func() bool { at, _, _ := service(t, "hooks"); return at == proxy })
	out, err := server.Kubectl(t.Context(), "", "get", "service", "hooks")
	if err != nil || !contains(out, " 192.0.2.10 ") {
		t.Errorf("kubectl get: %v\n%s", err, out)
	}
	at, _, uid := service(t, "refused")
	await.True(t, "the event", func() bool { return told(t, uid) == "map[NotAllowed by n1:1]" })
	if at != "" {
		t.Errorf("the refused Service answers at %s", at)
	}
	_, version, _ := service(t, "hooks")
	first.looked(t, 5)
	second.looked(t, 5)
	if _, again, _ := service(t, "hooks"); again != version {
		t.Error("written again with nothing to say")
	}

	// Whoever holds takes it away: the consent is gone.
	first.see(standby("gw-1"))
	second.see(func(s *conditions.ReplicaState) { s.VIPs = holder("gw-1", "n2").sight.VIPs })
	second.see(answersAt())
	await.True(t, "no VIP", func() bool { at, _, _ := service(t, "hooks"); return at == "" })
	second.see(answersAt("hooks"))
	await.True(t, "the VIP again", func() bool { at, _, _ := service(t, "hooks"); return at == proxy })

	// A class can only change by way of another type, with which the API server takes the status away.
	kubectl(t, "", "patch", "service", "hooks", "--type=merge", "-p", `{"spec":{"type":"ClusterIP","loadBalancerClass":null,"allocateLoadBalancerNodePorts":null}}`)
	if at, _, _ := service(t, "hooks"); at != "" {
		t.Errorf("a Service of another class answers at %s", at)
	}
}

// A Service keeps its VIP in its status when the last callback goes while no gateway runs: the next one takes it away,
// and says what the Service lacks. Other classes' Services are theirs.
func TestAVIPThatNobodyAnswersAtIsTakenBack(t *testing.T) {
	api := admin(t)
	api.addNode(t, 1)
	addRoute(t, "payments", vip.String(), "203.0.113.0/24")
	addService(t, "hooks", 443)
	kubectl(t, "{apiVersion: v1, kind: Service, metadata: {name: others}, spec: {type: LoadBalancer, loadBalancerClass: example.com/other, ports: [{port: 443}]}}", "apply", "-f", "-")
	t.Cleanup(func() { kubectl(t, "", "delete", "service", "others") })
	for _, name := range []string{"hooks", "others"} {
		kubectl(t, "", "patch", "service", name, "--subresource=status", "--type=merge", "-p", `{"status":{"loadBalancer":{"ingress":[{"ip":"192.0.2.10","ipMode":"Proxy"}]}}}`)
	}
	write(t, holder("gw-0", "n1", "payments"))
	await.True(t, "no VIP", func() bool { at, _, _ := service(t, "hooks"); return at == "" })
	if at, _, _ := service(t, "others"); at != "192.0.2.10 Proxy" {
		t.Errorf("the Service of another class answers at %q", at)
	}
	v := watch(t, as(t, gatewayAccount), "")
	await.True(t, "why nobody reaches it", func() bool {
		return contains(fmt.Sprint(v.last().Problems), "Service default/hooks", "no EgressRoute has callbacks") && !contains(fmt.Sprint(v.last().Problems), "others")
	})
}
