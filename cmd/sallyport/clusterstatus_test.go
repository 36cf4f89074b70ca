package main

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/host/status"
)

func TestAClustersStatusUsesTheClustersNames(t *testing.T) {
	const unchanged = "run sallyport handover --vip 192.0.2.10, see a--vip and --vips, or give --pod-cidr (Helm: cluster.podCIDRs)"
	var out strings.Builder
	if err := printOverview(&out, survey.Overview{
		Gateways: []survey.Member{{Pod: "gw-1", Node: "n2"}},
		Routes:   []survey.Route{{Name: "payments", VIP: "192.0.2.10", Holder: "n2", Ready: "True"}},
		Problems: []cluster.Problem{{Message: "correct --vip, " + unchanged}},
	}, false, time.Now()); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"payments 192.0.2.10 gw-1", "correct Helm value gateway.vips, " + unchanged} {
		if !strings.Contains(strings.Join(strings.Fields(out.String()), " "), want) {
			t.Errorf("want %q:\n%s", want, &out)
		}
	}
}

func TestAdviceNamesOnlyValuesThatThereAre(t *testing.T) {
	var root schema
	if err := json.Unmarshal([]byte(page(t, "../../charts/sallyport/values.schema.json")), &root); err != nil {
		t.Fatal(err)
	}
	for flag, value := range status.HelmValues {
		if !root.has(root, strings.Split(value, ".")) {
			t.Errorf("%s: the chart has no value %s", flag, value)
		}
	}
}
