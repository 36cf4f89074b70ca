package released_test

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"slices"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/sallyport/sallyport/cluster/allowlist"
	"github.com/sallyport/sallyport/cmd/sallyport/survey"
	"github.com/sallyport/sallyport/e2e/released"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/host/trace"
)

// Scripts read these, and programs of another version. What /trace and /doctor give is for
// the commands of that name only: upgrades are tested with them.
func TestReleasedJSONHasItsFields(t *testing.T) {
	released.Keeps(t, "json", slices.Concat(
		released.Fields("GET /status", reflect.TypeFor[status.Status]()),
		released.Fields("POST /handover", reflect.TypeFor[status.Handover]()),
		released.Fields("GET /allowlist?format=json", reflect.TypeFor[allowlist.List]()),
		released.Fields("kubectl sallyport status -o json", reflect.TypeFor[survey.Overview]()),
		released.Fields("sallyport trace -o json", reflect.TypeFor[trace.Report]()),
		released.Fields("sallyport doctor -o json", reflect.TypeFor[doctor.Report]()),
	))
}

const chart = "../../charts/sallyport"

// read gives a file of YAML or JSON.
func read(t *testing.T, file string, into any) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err == nil {
		err = yaml.Unmarshal(text, into)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func TestReleasedValuesAreTaken(t *testing.T) {
	var schema map[string]any
	read(t, chart+"/values.schema.json", &schema)
	released.Keeps(t, "values", released.Schema(schema))
}

func TestReleasedFieldsOfRoutesAreThere(t *testing.T) {
	var crd struct {
		Spec struct {
			Group    string
			Names    json.RawMessage
			Scope    string
			Versions []struct {
				Name   string
				Served bool
				Schema struct{ OpenAPIV3Schema map[string]any }
			}
		}
	}
	read(t, chart+"/files/crds/sallyport.dev_egressroutes.yaml", &crd)
	lines := []string{fmt.Sprintf("%s %s %s", crd.Spec.Group, crd.Spec.Scope, crd.Spec.Names)}
	for _, v := range crd.Spec.Versions {
		lines = append(lines, fmt.Sprintf("%s served: %t", v.Name, v.Served))
		for _, field := range released.Schema(v.Schema.OpenAPIV3Schema) {
			lines = append(lines, v.Name+" "+field)
		}
	}
	released.Keeps(t, "crd", lines)
}

// Who silences or routes alerts does so by name and severity.
func TestReleasedAlertsAreThere(t *testing.T) {
	var alerts struct {
		Groups []struct {
			Rules []struct {
				Alert  string
				Labels map[string]string
			}
		}
	}
	read(t, chart+"/files/alerts.yaml", &alerts)
	var lines []string
	for _, g := range alerts.Groups {
		for _, r := range g.Rules {
			lines = append(lines, r.Alert+" "+r.Labels["severity"])
		}
	}
	released.Keeps(t, "alerts", lines)
}
