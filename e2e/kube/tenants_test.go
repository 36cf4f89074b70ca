package kube_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cluster"
)

const tenantValues = `
gateway: {vips: [192.0.2.10-192.0.2.13, "192.0.2.14,block=198.19.0.0/24", "2001:db8::10-2001:db8::11"]}
tenants:
  shop: {vips: [192.0.2.10, "2001:db8::10-2001:db8::11", 198.19.0.0/28], namespaces: [shop, shop-batch], contact: 'the "shop" team''s channel'}
  crm: {vips: [192.0.2.11], namespaces: [crm], routes: [crm, crm-only], editors: [{kind: User, name: dev}]}
`

func tenantRoute(name, namespace, more string) string {
	return fmt.Sprintf("---\n{apiVersion: sallyport.dev/v1alpha1, kind: EgressRoute, metadata: {name: %s}, spec: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: %s}}, %s}}\n",
		name, namespace, more)
}

func TestTenants(t *testing.T) {
	s := policyAPI{cluster.TestAPIServer(t)}
	values := filepath.Join(t.TempDir(), "values.yaml")
	must(t, os.WriteFile(values, []byte(tenantValues), 0o644))
	_, err := s.Helm(t.Context(), "install", "sallyport", chartFolder, "-n", namespace, "--create-namespace", "-f", values)
	must(t, err)
	s.do(t, "", "wait", "--for=condition=Established", "--timeout=1h", "crd/egressroutes.sallyport.dev")
	const partner = "destinations: [{cidr: 203.0.113.0/24}]"
	s.do(t, tenantRoute("crm", "crm", "vip: 192.0.2.11, destinations: [{cidr: 10.0.0.0/8}, {host: '*.crm.example'}]")+
		tenantRoute("crm-only", "crm", "vip: 192.0.2.11, exclusive: true, "+partner)+tenantRoute("shared", "crm", "vip: 192.0.2.12, "+partner)+
		tenantRoute("ledger", "shop", "vip: 192.0.2.10, exclusive: true, destinations: [{cidr: 198.51.100.0/25, except: [198.51.100.64/26]}, {host: '*.bank.example'}]"),
		"create", "-f", "-")
	for _, command := range []string{
		"create namespace crm", "create namespace shop", "create clusterrolebinding by-hand --clusterrole=by-hand --user=dev",
		"create clusterrole by-hand --verb=get,patch --resource=egressroutes.sallyport.dev --resource-name=shared",
	} {
		await.Until(t, func() error {
			_, err := s.Kubectl(t.Context(), "", strings.Fields(command)...)
			return err
		})
	}
	// judge waits until the policies answer with the words, or admit the request if there are none. A | separates alternatives.
	judge := func(words, input string, args ...string) {
		t.Helper()
		await.Until(t, func() error {
			_, err := s.Kubectl(t.Context(), input, append(args, "--dry-run=server")...)
			isInAnswer := func(words string) bool { return strings.Contains(fmt.Sprint(err), words) }
			if (err == nil) != (words == "") || !slices.ContainsFunc(strings.Split(words, "|"), isInAnswer) {
				return fmt.Errorf("%.300s %.300v: got %v, want %q", input, args, err, words)
			}
			return nil
		})
	}
	const shops = ` belongs to tenant shop: `
	for _, c := range [][2]string{
		{tenantRoute("a", "ads", "vip: 192.0.2.10, "+partner), "192.0.2.10" + shops},
		{tenantRoute("a", "ads", "vips: [192.0.2.12, '2001:DB8:0::0011'], "+partner), `ask the "shop" team's channel`},
		{tenantRoute("a", "ads", "vip: '::ffff:192.0.2.10', "+partner), "must be an IP address"},
		{tenantRoute("a", "ads", "vip: 198.19.0.15, callbacks: [{from: [0.0.0.0/0], ports: [{port: 443}]}]"), shops},
		{strings.Replace(tenantRoute("a", "shop", "vip: 192.0.2.10, "+partner), "kubernetes.io/metadata.name", "team", 1), shops},
		{tenantRoute("a", "shop-batch", "vip: 192.0.2.10, "+partner), ""},
		{tenantRoute("a", "ads", "vip: 198.19.0.16, "+partner), ""},
	} {
		judge(c[1], c[0], "create", "-f", "-")
	}

	add := func(destinations ...string) string {
		return `{"spec":{"destinations":[{"cidr":"10.0.0.0/8"},{"host":"*.crm.example"},` + strings.Join(destinations, ",") + `]}}`
	}
	var many []string
	for i := range 510 {
		many = append(many, fmt.Sprintf(`{"cidr":"198.18.%d.%d/32"}`, i/256, i%256))
	}
	for _, c := range [][3]string{
		{"crm", add(`{"cidr":"198.51.100.7/32"}`), "an exclusive route reserves"},
		{"crm", add(`{"cidr":"198.51.0.0/16"}`), "an exclusive route reserves"},
		{"crm", add(`{"host":"api.bank.example"}`), "an exclusive route reserves"},
		{"crm", add(`{"cidr":"198.51.100.64/27"}`, `{"host":"api.partner.example"}`, `{"cidr":"2001:db8:5::/48"}`), ""},
		{"crm", add(many...), ""},
		{"crm", add(`{"cidr":"0.0.0.0/0"}`), "wider than /16|an exclusive route reserves"}, // the API server names either policy
		{"crm", add(`{"cidr":"64.0.0.0/15"}`), "wider than /16"},
		{"crm", add(`{"cidr":"2000::/3"}`), "wider than /16"},
		{"crm", add(`{"host":"**.partner.example"}`), "wildcards"},
		{"crm", `{"spec":{"podSelector":{}},"metadata":{"annotations":{"a":"b"}}}`, ""},
		{"crm", `{"spec":{"podSelector":{"matchExpressions":[` + strings.Repeat(`{"key":"a","operator":"Exists"},`, 16) + `{"key":"a","operator":"Exists"}]}}}`, "at most 16 terms"},
		{"crm", `{"spec":{"podSelector":{"matchLabels":{"a":"b"},"matchExpressions":[{"key":"c","operator":"Exists"}]}}}`, ""},
		{"crm", `{"spec":{"podSelector":{"matchLabels":{"app":"my app"}}}}`, "no valid label"},
		{"crm", `{"spec":{"podSelector":{"matchExpressions":[{"key":"a b","operator":"Exists"}]}}}`, "no valid label"},
		{"crm", `{"spec":{"podSelector":{"matchLabels":{"app.kubernetes.io/name":""}}}}`, ""},
		{"crm", add(`{"cidr":"198.51.100.0/24","except":["198.51.100.0/25"]}`), ""},
		{"crm", `{"spec":{"vip":"192.0.2.10"}}`, shops},
		{"crm", `{"spec":{"vip":"192.0.2.12"}}`, "can use only that tenant's VIPs"},
		{"crm", `{"spec":{"namespaceSelector":{"matchLabels":null}}}`, "belongs to tenant crm"},
		{"crm", `{"spec":{"exclusive":true}}`, "spec.exclusive"},
		{"crm", `{"spec":{"audit":true}}`, "spec.audit"},
		{"crm", `{"spec":{"limits":{"bandwidth":"1G"}}}`, "spec.limits"},
		{"crm", `{"metadata":{"finalizers":["example.com/stay"]}}`, "metadata.finalizers"},
		{"crm", `{"metadata":{"ownerReferences":[{"apiVersion":"v1","kind":"Node","name":"gone","uid":"1"}]}}`, "metadata.ownerReferences"},
		{"crm-only", `{"spec":{"destinations":[{"cidr":"192.0.0.0/24"}]}}`, "blocks its destinations"},
		{"shared", `{"spec":{"podSelector":{}}}`, "all belong to one tenant"},
		{"ledger", `{"spec":{"podSelector":{}}}`, "cannot get"},
	} {
		judge(c[2], "", "patch", "egressroute", c[0], "--as=dev", "--type=merge", "-p", c[1])
	}
	judge("", "", "patch", "egressroute", "crm", "--as=dev", "--type=json", "-p", `[{"op":"add","path":"/spec/destinations/-","value":{"host":"api.partner.example"}}]`)
	judge("", "", "patch", "egressroute", "crm", "--type=merge", "-p", add(`{"cidr":"0.0.0.0/0"}`))

	for _, c := range [][4]string{
		{"crm", "", "externalIPs: [192.0.2.10]", "192.0.2.10" + shops},
		{"crm", "", "type: LoadBalancer, loadBalancerIP: '2001:db8:0::10'", shops},
		{"crm", "", "type: LoadBalancer, loadBalancerIP: '::ffff:c000:20a'", "cannot be checked"},
		{"crm", `projectcalico.org/loadBalancerIPs: '["192.0.2.99","192.0.2.10"]'`, "type: LoadBalancer", "192.0.2.10" + shops},
		{"crm", "metallb.io/loadBalancerIPs: '192.0.2.99, 198.19.0.1'", "type: LoadBalancer", "198.19.0.1" + shops},
		{"crm", "", "type: LoadBalancer, loadBalancerIP: 192.0.2.99", ""},
		{"crm", "", "type: ClusterIP", ""},
		{"shop", "", "type: LoadBalancer, loadBalancerIP: 192.0.2.10", ""},
	} {
		judge(c[3], fmt.Sprintf("---\n{apiVersion: v1, kind: Service, metadata: {name: a, namespace: %s, annotations: {%s}}, spec: {ports: [{port: 443}], %s}}", c[0], c[1], c[2]), "create", "-f", "-")
	}
}
