package kube_test

import (
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"sigs.k8s.io/yaml"
)

// The Prometheus operator finds both programs by the chart's PodMonitor, and no other pod.
func TestThePodMonitorFindsGatewaysAndAgents(t *testing.T) {
	text, err := server.Helm(t.Context(), "template", "sallyport", chartFolder, "--kube-version", "1.31",
		"--set", "gateway.vips={192.0.2.10},gossip.existingSecret=any,podMonitor.enabled=true,http.expose=true")
	must(t, err)
	type object struct {
		Kind     string
		Metadata metav1.ObjectMeta
		Spec     struct {
			Selector            metav1.LabelSelector
			PodMetricsEndpoints []struct {
				Port        string
				HonorLabels bool
			}
			Template struct {
				Metadata metav1.ObjectMeta
				Spec     struct {
					Containers []struct{ Ports []struct{ Name string } }
				}
			}
		}
	}
	var monitor object
	var workloads []object
	for _, one := range strings.Split(text, "\n---\n") {
		var o object
		must(t, yaml.Unmarshal([]byte(one), &o))
		switch o.Kind {
		case "PodMonitor":
			monitor = o
		case "StatefulSet", "DaemonSet", "Job":
			workloads = append(workloads, o)
		}
	}
	end := monitor.Spec.PodMetricsEndpoints[0]
	if !end.HonorLabels {
		t.Error("the operator's label namespace takes the place of the metrics' own")
	}
	selector, err := metav1.LabelSelectorAsSelector(&monitor.Spec.Selector)
	must(t, err)
	var found []string
	for _, o := range workloads {
		if !selector.Matches(labels.Set(o.Spec.Template.Metadata.Labels)) {
			continue
		}
		for _, p := range o.Spec.Template.Spec.Containers[0].Ports {
			if p.Name == end.Port {
				found = append(found, o.Metadata.Name)
			}
		}
	}
	if slices.Sort(found); !slices.Equal(found, []string{"sallyport-agent", "sallyport-gateway"}) {
		t.Errorf("found are %v", found)
	}
}
