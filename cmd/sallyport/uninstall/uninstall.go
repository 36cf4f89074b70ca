// Package uninstall removes the gateways and agents from a cluster before their Helm release is deleted. It deletes the
// gateways' StatefulSet and the agents' DaemonSet, and waits until the pods of a cleanup DaemonSet are ready on every reachable
// node. Such a pod becomes ready once it has cleaned its node.
package uninstall

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"

	"github.com/sallyport/sallyport/host/source/kube"
)

// Config says what is uninstalled.
type Config struct {
	Namespace string
	Gateway   string // StatefulSet
	Agent     string // DaemonSet
	Cleanup   string // DaemonSet of the cleaning pods; it must exist already
	// PolicyBindings names the admission policy bindings to delete before the agents. Without agents, their policies would keep
	// new and rebooted nodes tainted.
	PolicyBindings []string
	// OutsideBinding names the ClusterRoleBinding of the gateways that run outside the cluster; "": none.
	OutsideBinding string
	// StartupTaint is the key of a taint to remove from all nodes; "": none.
	StartupTaint string
	// ReleaseNodes removes the annotation kube.BootIDKey, by which an agent signals that its rules are in place, from the
	// clean nodes. It also frees the nodes that are still tainted because they wait for that signal.
	ReleaseNodes bool
	// Timeout is how long the nodes may take to become clean.
	Timeout time.Duration
	// AbsentAfter is how long a node that is not ready is waited for.
	AbsentAfter time.Duration
	// Interval is the time between two polls; 0 means a second.
	Interval time.Duration
}

var errNoNode = errors.New("matches no node")

// Uninstall is one run.
type Uninstall struct {
	cfg  Config
	apps *rest.RESTClient
	core *rest.RESTClient
	log  *slog.Logger
}

// New creates the API clients. Nothing is deleted until Run.
func New(api *rest.Config, cfg Config, log *slog.Logger) (*Uninstall, error) {
	scheme := runtime.NewScheme()
	if err := errors.Join(appsv1.AddToScheme(scheme), corev1.AddToScheme(scheme)); err != nil {
		return nil, err
	}
	apps, core := rest.CopyConfig(api), rest.CopyConfig(api)
	apps.APIPath, apps.GroupVersion = "/apis", &appsv1.SchemeGroupVersion
	core.APIPath, core.GroupVersion = "/api", &corev1.SchemeGroupVersion
	u := &Uninstall{cfg: cfg, log: log}
	for client, config := range map[**rest.RESTClient]*rest.Config{&u.apps: apps, &u.core: core} {
		config.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
		config.QPS = -1 // no rate limit: there are only a few sequential requests each Interval
		var err error
		if *client, err = rest.RESTClientFor(config); err != nil {
			return nil, fmt.Errorf("create an API server client: %w", err)
		}
	}
	return u, nil
}

// Run returns nil once every node is clean, except those that are not ready, which it logs. It retries if the API
// server fails for a moment.
func (u *Uninstall) Run(ctx context.Context) error {
	begin := time.Now()
	ctx, cancel := context.WithTimeout(ctx, u.cfg.Timeout)
	defer cancel()
	interval := u.cfg.Interval
	if interval == 0 {
		interval = time.Second
	}
	tick := time.NewTicker(interval)
	defer tick.Stop()
	var state progress
	var logged map[string]bool
	var lastErr error
	for {
		done, err := u.step(ctx, &state, time.Since(begin) >= u.cfg.AbsentAfter)
		// markRoutes sets the routes' status to Uninstalled. It runs only after the gateways are deleted, or they would overwrite it.
		if done {
			err = errors.Join(u.markRoutes(ctx), u.clearServiceStatus(ctx), u.freeNodes(ctx, &state))
			done = err == nil
		} else if state.clean != nil {
			// step has deleted the gateways. Do not wait with the routes' status, because some node's cleanup may never finish.
			err = errors.Join(err, u.markRoutes(ctx))
		}
		for _, node := range slices.Sorted(maps.Keys(state.clean)) {
			if !logged[node] {
				u.log.Info("node is clean", "node", node)
			}
		}
		logged = maps.Clone(state.clean)
		if done {
			u.logDirtyNodes(state)
			u.log.Info("uninstalled", "clean", len(state.clean), "absent", len(state.absent))
			return nil
		}
		if apierrors.IsForbidden(err) || errors.Is(err, errNotHook) || errors.Is(err, errNoNode) {
			return err
		}
		if ctx.Err() == nil {
			lastErr = err
		}
		select {
		case <-ctx.Done():
			return errors.Join(lastErr, state.timeoutError(u.cfg.Timeout))
		case <-tick.C:
		}
	}
}

// step makes one attempt, updates p, and reports whether all nodes are done. It deletes the gateways and agents only once the
// cleanup DaemonSet matches at least one node. With skipAbsent it no longer waits for nodes that are not ready.
func (u *Uninstall) step(ctx context.Context, p *progress, skipAbsent bool) (done bool, err error) {
	// Refuse to run unless Helm has started this Job for an uninstall.
	if err := u.checkIsHook(ctx); err != nil {
		return false, err
	}
	var set appsv1.DaemonSet
	if err := u.apps.Get().Namespace(u.cfg.Namespace).Resource("daemonsets").Name(u.cfg.Cleanup).Do(ctx).Into(&set); err != nil {
		return false, fmt.Errorf("read DaemonSet %s: %w", u.cfg.Cleanup, err)
	}
	// The cleanup DaemonSet matches no node until startCleanupPods patches its nodeSelector. After that patch, begun is false,
	// and the next step reads the DaemonSet again.
	if begun, err := u.startCleanupPods(ctx, &set); !begun {
		return false, err
	}
	// Wait until the DaemonSet's controller has seen the latest spec, or the status would be out of date.
	if set.Status.ObservedGeneration < set.Generation || set.Status.ObservedGeneration == 0 {
		return false, nil
	}
	if set.Status.DesiredNumberScheduled == 0 {
		return false, fmt.Errorf("DaemonSet %s %w: correct uninstall.nodeSelector and uninstall.affinity", u.cfg.Cleanup, errNoNode)
	}
	if err := errors.Join(u.unbindPolicies(ctx), u.unbindOutside(ctx)); err != nil {
		return false, err
	}
	if err := errors.Join(u.remove(ctx, "statefulsets", u.cfg.Gateway), u.remove(ctx, "daemonsets", u.cfg.Agent)); err != nil {
		return false, err
	}
	var pods corev1.PodList
	err = u.core.Get().Namespace(u.cfg.Namespace).Resource("pods").
		Param("labelSelector", metav1.FormatLabelSelector(set.Spec.Selector)).Do(ctx).Into(&pods)
	if err != nil {
		return false, fmt.Errorf("list the pods of DaemonSet %s: %w", u.cfg.Cleanup, err)
	}
	p.count(pods.Items)
	if skipAbsent {
		if err := u.dropAbsent(ctx, p); err != nil {
			return false, err
		}
	}
	return len(p.clean)+len(p.absent) >= int(set.Status.DesiredNumberScheduled) && len(p.waiting) == 0, nil
}

// remove deletes a workload, and in the background its pods.
func (u *Uninstall) remove(ctx context.Context, resource, name string) error {
	background := metav1.DeletePropagationBackground
	err := u.apps.Delete().Namespace(u.cfg.Namespace).Resource(resource).Name(name).
		Body(&metav1.DeleteOptions{PropagationPolicy: &background}).Do(ctx).Error()
	if err == nil {
		u.log.Info("deleted", "resource", resource, "name", name)
	}
	if err != nil && !apierrors.IsNotFound(err) {
		return fmt.Errorf("delete %s %s: %w", resource, name, err)
	}
	return nil
}

// dropAbsent moves the nodes that are deleted or not ready from p.waiting to p.absent.
func (u *Uninstall) dropAbsent(ctx context.Context, p *progress) error {
	for _, node := range slices.Sorted(maps.Keys(p.waiting)) {
		var n corev1.Node
		err := u.core.Get().Resource("nodes").Name(node).Do(ctx).Into(&n)
		switch {
		case apierrors.IsNotFound(err):
		case err != nil:
			return fmt.Errorf("read node %s: %w", node, err)
		case kube.IsReady(&n):
			continue
		}
		delete(p.waiting, node)
		p.absent = append(p.absent, node)
	}
	return nil
}

// progress is the state of the cleaning on each node.
type progress struct {
	clean   map[string]bool   // nil until the gateways and agents are deleted
	waiting map[string]string // node → why
	absent  []string          // the nodes that are skipped, because they are deleted or not ready
	// excluded are the nodes that have had an agent, and get no cleanup pod.
	excluded []string
}

func (p *progress) count(pods []corev1.Pod) {
	*p = progress{clean: map[string]bool{}, waiting: map[string]string{}}
	for _, pod := range pods {
		if node, why := nodeOf(pod), unready(pod); why == "" {
			p.clean[node] = true
		} else {
			p.waiting[node] = why
		}
	}
}

func (p *progress) timeoutError(timeout time.Duration) error {
	if len(p.waiting) == 0 {
		return fmt.Errorf("not every node has a cleanup pod after %v: kubectl sallyport status shows what rejects the pods; is the controller manager running?", timeout)
	}
	text := fmt.Sprintf("%d nodes are not clean after %v; fix the causes below and uninstall again:", len(p.waiting), timeout)
	for _, node := range slices.Sorted(maps.Keys(p.waiting)) {
		text += fmt.Sprintf("\n  node %s: %s", node, p.waiting[node])
	}
	return errors.New(text)
}

// nodeOf returns the node that a DaemonSet's pod is meant for, even before the pod is scheduled.
func nodeOf(pod corev1.Pod) string {
	if pod.Spec.NodeName != "" {
		return pod.Spec.NodeName
	}
	if a := pod.Spec.Affinity; a != nil && a.NodeAffinity != nil && a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution != nil {
		for _, term := range a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms {
			for _, field := range term.MatchFields {
				if field.Key == metav1.ObjectNameField && len(field.Values) == 1 {
					return field.Values[0]
				}
			}
		}
	}
	return ""
}

// unready returns why the pod has not cleaned its node, or "" if it has.
func unready(pod corev1.Pod) string {
	why := []string{"its cleanup pod has not started"}
	for _, c := range pod.Status.Conditions {
		switch {
		case c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue && pod.DeletionTimestamp == nil:
			return ""
		case c.Type == corev1.PodScheduled && c.Status == corev1.ConditionFalse:
			why = []string{"its cleanup pod cannot be scheduled", c.Message}
		}
	}
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		for _, t := range []*corev1.ContainerStateTerminated{c.State.Terminated, c.LastTerminationState.Terminated} {
			if t != nil && t.ExitCode != 0 {
				return "cleanup failed: " + strings.TrimSpace(t.Message)
			}
		}
		if w := c.State.Waiting; w != nil {
			why = append(why, w.Reason, w.Message)
		}
	}
	return strings.Join(slices.DeleteFunc(why, func(s string) bool { return s == "" }), ": ")
}
