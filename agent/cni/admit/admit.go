// Package admit decides in the CNI plugin whether a pod may start.
//
// A pod starts if the agent says yes from a current view. Without that yes, the plugin asks the agent's source whether the pod is a
// bystander. The kubelet got the pod from the API server, so that server is reachable when there are pods to start. A holder may
// not be, and saved state would miss a newer route.
//
// Saved state decides only if the plugin has no account, or if the agent has seen Sallyport being removed and the API server then
// refuses the token. A refusal alone proves nothing, because a token also expires, and ends with its Node.
package admit

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/agent/cni"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const (
	// timeout is how long a pod waits. The container runtime holds a lock meanwhile, and the kubelet considers a runtime unhealthy
	// if it does not answer for half a minute.
	timeout   = 8 * time.Second
	pollEvery = 200 * time.Millisecond
)

// Sandbox is a pod that is about to start, as a container runtime describes it. On a plain host it may have no UID and no names.
type Sandbox struct {
	ID                   string
	Namespace, Name, UID string
	Addrs                []netip.Addr
}

var (
	errSelected    = errors.New("an EgressRoute applies to the pod, and the node's agent has no rules for it yet")
	errAddressUsed = errors.New("the node's rules still treat the pod's address as that of an earlier pod with an EgressRoute")
)

// Pod returns nil once the pod may start, or an error that says why the runtime must try again.
func Pod(ctx context.Context, conf cni.PluginConf, pod Sandbox) error {
	if len(pod.Addrs) == 0 { // no rule can match it
		return nil
	}
	if err := conf.ForgetBystanders(pod.ID, pod.Addrs); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	a := admission{conf: conf, pod: pod, arrival: cluster.Arrival{UID: pod.UID, Addrs: pod.Addrs}}
	var lastErr error
	for {
		// The error of an attempt that the timeout has cut short would hide the cause.
		if err := a.try(ctx); err == nil || ctx.Err() == nil || lastErr == nil {
			lastErr = err
		}
		if lastErr == nil || !reconcile.Pause(ctx, pollEvery) {
			return lastErr
		}
	}
}

// admission is the state of one call of Pod.
type admission struct {
	conf    cni.PluginConf
	pod     Sandbox
	arrival cluster.Arrival
	verdict *verdict // nil until the source has answered
}

func (a *admission) try(ctx context.Context) error {
	agentSaysYes := a.conf.Announce(a.arrival)
	if rolledBack, err := a.conf.GiveWayAfterRollback(); rolledBack {
		return err
	}
	rules := a.conf.ReadRules()
	// Without a UID, the rules can know a container only by a Pod with its address.
	if agentSaysYes && (a.arrival.UID == "" || rules.Know(a.arrival)) {
		return nil
	}
	err := a.startIfBystander(ctx, rules, agentSaysYes)
	if err == nil || !rules.Cover(a.arrival) {
		return err
	}
	// The rules hold the pod until the view shows its address. That is safe if they have all routes.
	switch v := a.verdict; {
	case agentSaysYes:
	case v != nil && v.fromSavedState:
	case v != nil && !v.listed && a.conf.Announce(cluster.Arrival{}): // no view will ever have the pod
	default:
		return err
	}
	return nil
}

// startIfBystander asks the source once. For a bystander, it makes the node's rules treat the pod as a known one without routes.
func (a *admission) startIfBystander(ctx context.Context, rules cni.Rules, agentSaysYes bool) error {
	if a.verdict == nil {
		v, err := judge(ctx, a.conf, a.pod)
		if err != nil {
			return fmt.Errorf("the node's agent has no rules for the pod, and its EgressRoutes are unknown: %w", err)
		}
		a.verdict = &v
		a.arrival.UID = v.uid
	}
	switch {
	case !a.verdict.bystander:
		return errSelected
	case rules.Select(a.pod.Addrs):
		return errAddressUsed
	}
	err := a.conf.NoteBystander(a.arrival, a.pod.ID, func(all []netip.Addr) error {
		if agentSaysYes { // its own rules are in place
			return nil
		}
		return a.guard(ctx, all)
	})
	if err != nil {
		return fmt.Errorf("load the rules for a pod without an EgressRoute: %w", err)
	}
	a.conf.Announce(a.arrival) // a running agent then reads the note
	return nil
}
