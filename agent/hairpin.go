package agent

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
)

// forgetHairpins removes the conntrack entries of pods' calls to a VIP that the view has ended, as a gateway does for
// other callers.
func (a *Agent) forgetHairpins(snap cluster.Snapshot, pods []cluster.Pod, plan cluster.Plan) error {
	before := a.hairpins
	now := cluster.WithFormerVIPs(before, a.hairpinsOf(snap, pods, plan))
	sameEndpoints := func(a, b cluster.PlannedCallback) bool {
		return a.Protocol != cluster.UDP || slices.Equal(a.Pods, b.Pods)
	}
	if !cluster.SameConsent(before, now) || !slices.EqualFunc(before, now, sameEndpoints) {
		if _, err := conntrack.Forget(conntrack.Mark{}, func(e *conntrack.Entry) bool { return a.ctMarks.Intact(e) == 0 && hairpinEnded(before, now, e) }); err != nil {
			return err
		}
	}
	a.hairpins = now
	return nil
}

func (a *Agent) hairpinsOf(snap cluster.Snapshot, pods []cluster.Pod, plan cluster.Plan) (all []cluster.PlannedCallback) {
	for _, v6 := range []bool{false, true} {
		if family := plan.Of(v6); len(family.Callbacks) > 0 {
			hold, _ := cluster.NewHold(snap, a.cfg.NodeName, v6, pods, a.cfg.PodRanges)
			all = append(all, family.Hairpin(snap, a.cfg.NodeName, hold).Callbacks...)
		}
	}
	return all
}

// savedHairpins returns the calls that an earlier run allowed. Their Services may have gone while the agent was down.
func (a *Agent) savedHairpins(saved cluster.Snapshot) []cluster.PlannedCallback {
	if len(saved.Services) == 0 {
		return nil
	}
	local := a.local(saved)
	plan, _ := cluster.Build(local, nil)
	return a.hairpinsOf(saved, local.Pods, plan)
}

// hairpinEnded reports whether an entry is a pod's call to a VIP that is no longer allowed, or a UDP flow whose endpoint
// has left the Service. Such a flow ends even if there is no other endpoint: the agent does not see when a pod on
// another node is gone, and its address is given to the next one.
func hairpinEnded(before, now []cluster.PlannedCallback, e *conntrack.Entry) bool {
	o, protocol := e.Original, cluster.Protocol(e.Original.Protocol)
	at, endpoint := netip.AddrPortFrom(o.Dst, o.DstPort), netip.AddrPortFrom(e.Reply.Src, e.Reply.SrcPort)
	was, is := cluster.Answering(before, protocol, o.Src, at), cluster.Answering(now, protocol, o.Src, at)
	return e.Zone == 0 && (was != "" && was != is || is != "" && protocol == cluster.UDP && !cluster.IsEndpoint(now, protocol, at, endpoint))
}
