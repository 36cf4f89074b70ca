package charts_test

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/sallyport/sallyport/api/v1alpha1"
)

var tenantVIPs = []string{"--set-json", `gateway.vips=["192.0.2.10,block=198.19.0.0/24","192.0.2.11","2001:db8::10-2001:db8::12"]`}

func tenants(text string) []string {
	return append([]string{"--set-json", "tenants={" + text + "}"}, tenantVIPs...)
}

const crmTenant = `"crm":{"vips":["192.0.2.11","2001:db8::10-2001:db8::12","198.19.0.16/28"],"namespaces":["crm"],"routes":["crm"],"editors":[{"kind":"Group","name":"crm"}]}`

// A new field needs a decision: add it to $frozen in tenants.yaml, or here if a team can harm no other team with it.
func TestEachFieldOfTheSpecIsFrozenOrEditable(t *testing.T) {
	editable := []string{"podSelector", "destinations"}
	policies := fmt.Sprint(render(t, append(tenants(crmTenant), "-s", "templates/tenants.yaml")...))
	for field := range reflect.TypeFor[v1alpha1.EgressRouteSpec]().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		frozen := strings.Contains(policies, fmt.Sprintf("oldObject == null || object.spec.?%s == oldObject.spec.?%[1]s || !variables.editor message", name))
		if frozen == slices.Contains(editable, name) {
			t.Errorf("spec.%s is frozen: %t, and editable: %[2]t", name, frozen)
		}
	}
}

func TestOwnersChangeNoOtherObject(t *testing.T) {
	with := render(t, tenants(crmTenant)...)
	for _, o := range render(t, tenantVIPs...) {
		if o.GetKind() == "ValidatingAdmissionPolicy" && o.GetName() == "egress-sallyport-services" {
			continue // it names the owners
		}
		if !slices.ContainsFunc(with, func(w unstructured.Unstructured) bool { return reflect.DeepEqual(w, o) }) {
			t.Errorf("%s %s changes", o.GetKind(), o.GetName())
		}
	}
}

func TestWrongTenantsAreRefused(t *testing.T) {
	for shop, want := range map[string]string{
		`"vips":["192.0.2.9-192.0.2.11"],"namespaces":["shop"]`:                                    "tenants.shop.vips: 192.0.2.11 belongs to tenant crm too",
		`"vips":["2001:DB8:0::11"],"namespaces":["shop"]`:                                          "belongs to tenant crm too",
		`"vips":["198.19.0.20"],"namespaces":["shop"]`:                                             "198.19.0.16/28 has an address of tenant shop",
		`"vips":["198.19.0.1/28"],"namespaces":["shop"]`:                                           "is no valid CIDR",
		`"vips":["192.0.2.110"],"namespaces":["shop"]`:                                             "192.0.2.110 is not in gateway.vips",
		`"vips":["192.0.2.010"],"namespaces":["shop"]`:                                             "is no address, range or CIDR",
		`"vips":["192.0.2.9-192.0.2.1"],"namespaces":["shop"]`:                                     "tenants.shop.vips: 192.0.2.9-192.0.2.1: the range is reversed",
		`"vips":["192.0.2.10"],"namespaces":["crm"]`:                                               "an editor could select the other's pods",
		`"vips":["192.0.2.10"],"namespaces":["shop"],"routes":["crm"]`:                             "give each route one owner",
		`"vips":["192.0.2.10"],"namespaces":["a"]},"A b":{"vips":["192.0.2.9"],"namespaces":["b"]`: "use lower-case letters",
		`"vips":["192.0.2.10"]`:                                                                    "namespaces",
	} {
		if _, err := rendering(t, tenants(crmTenant+`,"shop":{`+shop+"}")...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", shop, err, want)
		}
	}
}
