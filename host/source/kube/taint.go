package kube

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const nodePatchTimeout = 10 * time.Second

// StartupTaint lets pods be scheduled on one node once its agent's rules are in place. It releases the node in one or both of
// these ways:
//
//   - It removes a taint that a node template has set.
//   - It copies the Node's boot ID to the annotation BootIDKey. The chart's admission policy keeps a new or rebooted node tainted
//     until the two are equal.
//
// StartupTaint keeps watching the Node, because an autoscaler may add the taint after the agent has started, a kubelet may
// report its boot ID late, and a Node may be registered again.
type StartupTaint struct {
	client         *Client
	node           string
	taintKey       string // "": no taint is removed
	annotateBootID bool   // whether to set BootIDKey
	log            *slog.Logger
	ownNode        *table[startupState] // the cache of the watch, which has only this node
	loop           *reconcile.Loop
	rulesInPlace   atomic.Bool // Lift has been called
}

// startupState is the part of the Node that StartupTaint needs. releasedBootID is the value of BootIDKey.
type startupState struct {
	taints                 []corev1.Taint
	bootID, releasedBootID string
}

// NewStartupTaint starts nothing. taintKey is the key of the taint to remove, or "". If annotateBootID is true, the StartupTaint
// also sets BootIDKey.
func NewStartupTaint(client *Client, node, taintKey string, annotateBootID bool, log *slog.Logger) (*StartupTaint, error) {
	if taintKey != "" && len(validation.IsQualifiedName(taintKey)) > 0 {
		return nil, fmt.Errorf("--startup-taint %q: give a taint's key, without a value or an effect", taintKey)
	}
	t := &StartupTaint{client: client, node: node, taintKey: taintKey, annotateBootID: annotateBootID, log: log}
	t.loop = reconcile.New("startup taint", log, t.releaseNode)
	t.loop.Failure = "cannot release the node for pods, will retry"
	t.loop.FailureLevel = slog.LevelWarn
	t.ownNode = newTable("Node", t.loop.Kick, func(obj any) (startupState, field.ErrorList) {
		n := obj.(*corev1.Node)
		return startupState{n.Spec.Taints, n.Status.NodeInfo.BootID, n.Annotations[BootIDKey]}, nil
	})
	return t, nil
}

// Lift signals that the rules are in place, so the taint may be removed from now on. It does not block.
func (t *StartupTaint) Lift() {
	if !t.rulesInPlace.Swap(true) {
		t.loop.Kick()
	}
}

// Run follows the node until the context ends.
func (t *StartupTaint) Run(ctx context.Context) error {
	ownNode := resource{client: t.client.core, plural: "nodes", fields: fields.OneTermEqualSelector("metadata.name", t.node).String(), example: &corev1.Node{}}
	var reflector sync.WaitGroup
	defer reflector.Wait()
	// Watch errors are discarded here, because the agent's Source also watches Nodes and reports them.
	reflector.Go(func() {
		follow(ctx, ownNode, t.ownNode, newWatchErrors(t.client.watchErrors.server, slog.New(slog.DiscardHandler)))
	})
	return t.loop.Run(ctx)
}

// Problems reports a taint that cannot be removed.
func (t *StartupTaint) Problems() []cluster.Problem {
	err := t.loop.Err()
	if err == nil {
		return nil
	}
	return []cluster.Problem{cluster.NodeNotPatched.OnField(cluster.KindNode.Named(t.node), "spec.taints", fmt.Sprintf(
		"%v: a new or rebooted node gets no pods until its agent can patch the Node", err))}
}

func (t *StartupTaint) releaseNode(ctx context.Context) error {
	if !t.rulesInPlace.Load() {
		return nil
	}
	now := t.ownNode.value(cache.ObjectName{Name: t.node})
	err := Untaint(ctx, t.client.core, t.node, now.taints, t.taintKey, t.log)
	if t.annotateBootID && now.bootID != now.releasedBootID {
		err = errors.Join(err, AnnotateBootID(ctx, t.client.core, t.node, &now.bootID))
	}
	return err
}

// Untaint removes the node's taints that have the key. taints is the node's list as it was last seen. The patch removes by
// index, and tests the key at that index first. So if the list has changed since, Untaint fails instead of removing another
// taint.
func Untaint(ctx context.Context, core rest.Interface, node string, taints []corev1.Taint, taintKey string, log *slog.Logger) error {
	var steps []string
	for i, taint := range slices.Backward(taints) {
		if taint.Key == taintKey {
			steps = append(steps, fmt.Sprintf(`{"op":"test","path":"/spec/taints/%[1]d/key","value":%[2]q},{"op":"remove","path":"/spec/taints/%[1]d"}`, i, taintKey))
		}
	}
	if len(steps) == 0 {
		return nil
	}
	patch := []byte("[" + strings.Join(steps, ",") + "]")
	if err := core.Patch(types.JSONPatchType).Resource("nodes").Name(node).Body(patch).Timeout(nodePatchTimeout).Do(ctx).Error(); err != nil {
		return fmt.Errorf("remove the taint %s from node %s: %w", taintKey, node, err)
	}
	log.Info("removed the startup taint", "node", node, "taint", taintKey)
	return nil
}
