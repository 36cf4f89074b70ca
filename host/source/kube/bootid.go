package kube

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
)

// BootIDKey is the Node annotation by which an agent signals that its rules are in place, so that pods may be scheduled.
//
// A pod that starts before its node's agent uses the node's IP. Kubernetes taints each node that is new or not ready, and the
// chart's admission policy keeps that taint until this annotation equals the Node's boot ID. The agent copies the ID from the
// Node's status instead of reading it from the kernel. If the node is itself a container, the kubelet and a pod can read
// different IDs there.
const BootIDKey = "sallyport.dev/boot-id"

// WaitsForAgent reports whether a node is ready, but keeps its not-ready or unreachable taint because BootIDKey does not have its
// boot ID.
func WaitsForAgent(n *corev1.Node) bool {
	return IsReady(n) && HeldTaint(n) != "" && n.Annotations[BootIDKey] != n.Status.NodeInfo.BootID
}

// HadAgent reports whether an agent has installed its rules on a node, and nobody has cleaned the node since.
func HadAgent(n *corev1.Node) bool { return n.Annotations[BootIDKey] != "" }

// IsReady reports whether a node's condition Ready is true.
func IsReady(n *corev1.Node) bool {
	return slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	})
}

// HeldTaint returns the key of a node's taint that the admission policy can keep, or "".
func HeldTaint(n *corev1.Node) string {
	for _, t := range n.Spec.Taints {
		if t.Effect == corev1.TaintEffectNoSchedule && (t.Key == corev1.TaintNodeNotReady || t.Key == corev1.TaintNodeUnreachable) {
			return t.Key
		}
	}
	return ""
}

// AnnotateBootID sets the annotation BootIDKey of a node. A nil ID removes it.
func AnnotateBootID(ctx context.Context, core rest.Interface, node string, id *string) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]*string{BootIDKey: id}}})
	if err != nil {
		return err
	}
	if err := core.Patch(types.MergePatchType).Resource("nodes").Name(node).Body(patch).Timeout(nodePatchTimeout).Do(ctx).Error(); err != nil {
		return fmt.Errorf("write the annotation %s of node %s: %w", BootIDKey, node, err)
	}
	return nil
}
