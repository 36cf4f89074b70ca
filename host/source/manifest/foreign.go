package manifest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	kjson "sigs.k8s.io/json"

	"github.com/sallyport/sallyport/api/v1alpha1"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/spelling"
)

// `sallyport check` reads whole repositories of manifests, most of which are for other software ("foreign"). This file decides
// which documents to skip, and takes the pod templates from workloads such as Deployments, because routes may select their pods.

// origin says how a file was found. It decides whether manifests of other software are tolerated in the file.
type origin int

const (
	sourceFolder  origin = iota // in the directory of --source: anything not understood might have been a route
	namedFile                   // given to check by name: manifests of any kind
	checkedFolder               // found in a directory given to check: any content
)

// mentionsOurs matches the signs that an unparsable text was meant for Sallyport.
var mentionsOurs = regexp.MustCompile(`sallyport\.dev/|(?m)^[\s"-]*kind"?:\s*"?(EgressRoute|Pod|Namespace|Node)\b`)

// maySkip reports whether an unparsable document may be skipped. It must come from a directory given to sallyport check. It must
// also be either other software's, or a template, which can be read only after rendering.
func (p *parser) maySkip(d *document) bool {
	switch {
	case p.origin != checkedFolder:
		return false
	case !mentionsOurs.Match(d.text):
		return true
	case isUnrendered(d.text):
		p.noteTemplate(d)
		return true
	}
	return false
}

// noteTemplate says that a document was not checked, once for each file.
func (p *parser) noteTemplate(d *document) {
	if !p.template {
		p.template = true
		p.problems = append(p.problems,
			unchecked(p.path, d.line, "not checked, because {{ or ${ makes it a template: render it, and check the result"))
	}
}

// unchecked returns the note about a file that another tool must finish first.
func unchecked(file string, line int, message string) cluster.Problem {
	return cluster.TemplateNotChecked.On(cluster.Object{Name: file}, message).In(file, line).AsNote(true)
}

// isUnrendered reports whether the text has template actions, or variables for Flux to substitute.
func isUnrendered(text []byte) bool {
	return bytes.Contains(text, []byte("{{")) || bytes.Contains(text, []byte("${"))
}

var (
	kindsOfOurs = []string{v1alpha1.Kind, "Pod", "Namespace", "Node", "Service", "EndpointSlice"}
	coreScheme  = runtime.NewScheme()
)

func init() { utilruntime.Must(corev1.AddToScheme(coreScheme)) }

// isForeign reports whether the object belongs to other software. It returns false for an object that looks like a misspelling of
// one of kindsOfOurs, so that the typo is reported.
func isForeign(h header) bool {
	switch {
	case strings.HasPrefix(h.APIVersion, v1alpha1.Group+"/"), h.Kind == v1alpha1.Kind, h.Kind == "EndpointSlice" && h.APIVersion == apiVersions[h.Kind]:
		return false
	// A document without a kind is no Kubernetes object, unless it has the apiVersion of one.
	case h.Kind == "":
		return h.APIVersion == "" || h.APIVersion == "v2" // Helm's Chart.yaml
	// In the core group, a kind is foreign if it exists and Sallyport does not read it, such as ConfigMap.
	case h.APIVersion == "v1":
		return coreScheme.Recognizes(corev1.SchemeGroupVersion.WithKind(h.Kind)) && !slices.Contains(kindsOfOurs, h.Kind)
	}
	// A slash means another API group. Without one, the kind is foreign only if it resembles none of ours.
	return strings.Contains(h.APIVersion, "/") || spelling.Nearest(h.Kind, kindsOfOurs) == ""
}

// asksForVIP reports whether a Service is meant to be served at a VIP, even if its loadBalancerClass is misspelt or missing.
func asksForVIP(raw []byte) bool {
	var s struct {
		Metadata struct {
			Annotations map[string]any `json:"annotations"`
		} `json:"metadata"`
		Spec struct {
			Class any `json:"loadBalancerClass"`
		} `json:"spec"`
	}
	if kjson.UnmarshalCaseSensitivePreserveInts(raw, &s) != nil {
		return false
	}
	_, annotated := s.Metadata.Annotations[v1alpha1.RoutesAnnotation]
	class, _ := s.Spec.Class.(string)
	return annotated || strings.HasPrefix(class, v1alpha1.Group+"/")
}

// podTemplate has the fields of a pod template that matter to routes.
type podTemplate struct {
	Metadata struct {
		Labels      map[string]string `json:"labels"`
		Annotations map[string]string `json:"annotations"`
	} `json:"metadata"`
	Spec struct {
		Containers  []json.RawMessage `json:"containers"`
		HostNetwork bool              `json:"hostNetwork"`
	} `json:"spec"`
}

// addPodTemplate adds the pod template of an object of any kind, if it has one, to p.objects as a made-up Pod. path is the
// object's place in its document: "", or "items[3]." in a List.
func (p *parser) addPodTemplate(d *document, path string, k key, raw []byte) {
	var o struct {
		Template podTemplate `json:"template"`
		Spec     struct {
			Template    podTemplate `json:"template"`
			JobTemplate struct {
				Spec struct {
					Template podTemplate `json:"template"`
				} `json:"spec"`
			} `json:"jobTemplate"`
		} `json:"spec"`
	}
	if k.name == "" || kjson.UnmarshalCaseSensitivePreserveInts(raw, &o) != nil {
		return // no name, or not a pod template
	}
	for at, t := range map[string]podTemplate{"template.": o.Template, "spec.template.": o.Spec.Template, "spec.jobTemplate.spec.template.": o.Spec.JobTemplate.Spec.Template} {
		if len(t.Spec.Containers) == 0 {
			continue
		}
		// The Pod's name is KIND/NAME/FILE:LINE. The slashes keep it from clashing with a real pod's name. The file and line
		// keep two copies of one workload apart, as in the manifests of two clusters, so that both are checked.
		name := fmt.Sprintf("%s/%s/%s:%d", k.kind, k.name, p.path, d.line)
		pod := cluster.Pod{Namespace: k.namespace, Name: name, Labels: t.Metadata.Labels, HostNetwork: t.Spec.HostNetwork}
		pod.Annotation, pod.Annotated = t.Metadata.Annotations[v1alpha1.RoutesAnnotation]
		pod.MisspeltKey = cluster.MisspeltKey(t.Metadata.Annotations)
		if p.origin == checkedFolder && isUnrendered([]byte(pod.Annotation)) {
			continue
		}
		p.objects = append(p.objects, object{key: key{"Pod", pod.Namespace, pod.Name}, line: d.line, path: path + at, value: &pod})
	}
}

// attributeToWorkloads makes the problems of pod templates name their workload, instead of the Pod that addPodTemplate made up.
//
// It also drops the problems that arise only because the checked manifests are not the whole cluster:
//   - A workload or a Service is in a namespace that the manifests lack, or that is chosen only when they are applied.
//   - An annotation names an unknown route, and the manifests have no routes at all. That is still reported for a plain Pod.
func (r loaded) attributeToWorkloads(found []cluster.Problem) []cluster.Problem {
	templates := map[cluster.Object]object{}
	hasNamespace, hasRoutes := map[string]bool{}, false
	noSourceDir := len(r.sources) == 0 // no directory of --source was read, which would be complete
	for _, f := range r.sorted {
		for _, o := range f.objects {
			switch o.value.(type) {
			case *cluster.Pod:
				if strings.Contains(o.name, "/") {
					templates[o.clusterObject()] = o
				}
			case *cluster.Namespace:
				hasNamespace[o.name] = true
			case *cluster.Route:
				hasRoutes = true
			}
		}
	}
	var out []cluster.Problem
	for _, p := range found {
		if noSourceDir && p.Object.Kind == cluster.KindService && p.Reason == cluster.UnknownNamespace {
			continue
		}
		if o, is := templates[p.Object]; is {
			name := strings.SplitN(o.name, "/", 3) // kind, name, and the rest
			if !hasNamespace[o.namespace] && (p.Reason == cluster.UnknownNamespace || p.Reason == cluster.NotAllowed) {
				continue
			}
			p.Object, p.Field = key{name[0], o.namespace, name[1]}.clusterObject(), o.path+p.Field
		}
		if noSourceDir && p.Reason == cluster.UnknownRoute && !hasRoutes && p.Object.Kind != cluster.KindPod {
			continue
		}
		out = append(out, p)
	}
	return out
}
