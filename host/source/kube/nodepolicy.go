package kube

import (
	"context"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
)

// The chart's admission policy for new nodes takes the EgressRoutes as parameters. An API server that cannot read them skips
// the policy, and records that nowhere. So the policy also denies each dry run that sets the annotation probeKey, while a
// fail-closed route exists. If such a probe passes, the policy holds no node.
const probeKey = "sallyport.dev/probe"

// admissionPolicy is the part of a ValidatingAdmissionPolicy that is read. That type's package would add 1 MB to the program.
type admissionPolicy struct {
	metav1.ObjectMeta `json:"metadata"`
	Spec              struct {
		ParamKind        *metav1.TypeMeta
		MatchConstraints struct{ ObjectSelector *metav1.LabelSelector }
	}
}

// skippedNodePolicy returns the name of the release's policy for new nodes, if that policy lets a probe pass. Call it only while
// a fail-closed route exists. It returns "" after any error, such as a missing permission or another policy's denial.
func (c *Client) skippedNodePolicy(ctx context.Context, selector string, nodes []corev1.Node) string {
	var policies []admissionPolicy
	request := c.core.Get().AbsPath("/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies")
	_ = listItems(ctx, request.Param("labelSelector", selector), wholeObjects, &policies)
	for _, p := range policies {
		// An earlier release's policy has no parameters, and denies no probe.
		if !strings.HasSuffix(p.Name, "-new-nodes") || p.Spec.ParamKind == nil {
			continue
		}
		covered, err := metav1.LabelSelectorAsSelector(p.Spec.MatchConstraints.ObjectSelector)
		if err != nil {
			continue
		}
		i := slices.IndexFunc(nodes, func(n corev1.Node) bool { return covered.Matches(labels.Set(n.Labels)) })
		if i >= 0 && c.probe(ctx, nodes[i].Name) == nil {
			return p.Name
		}
	}
	return ""
}

func (c *Client) probe(ctx context.Context, node string) error {
	patch := fmt.Appendf(nil, `{"metadata":{"annotations":{%q:""}}}`, probeKey)
	return c.core.Patch(types.MergePatchType).Resource("nodes").Name(node).Param("dryRun", metav1.DryRunAll).
		Body(patch).Timeout(nodePatchTimeout).Do(ctx).Error()
}
