package chaos

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/preview"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/source/manifest"
)

// beginPreview notes the objects and the sources before a chapter. Once the programs have followed the chapter, compare returns
// an error for each line whose sources, as the partner has seen them, differ from the preview of that chapter.
func (r *editsRun) beginPreview() (compare func() error, _ error) {
	seenBefore := r.seen
	before, err := manifest.Load(r.world.Manifests.Dir)
	return func() error {
		after, err := manifest.Load(r.world.Manifests.Dir)
		if err != nil {
			return err
		}
		known := map[string][]netip.Addr{}
		for name, addr := range partnerNames {
			known[name] = r.site.inFamilies(addr)
		}
		after.Names = cluster.Names{{}: known}
		answer := preview.Compare(before, after, nil)
		var errs []error
		for i, l := range r.lines {
			wantBefore, wantAfter := seenBefore[i], seenBefore[i]
			if c := changeOf(answer, l); c != nil {
				wantBefore, wantAfter = c.Before.VIP, c.After.VIP
			}
			if seenBefore[i] != wantBefore || r.seen[i] != wantAfter {
				errs = append(errs, fmt.Errorf("%s went from the VIP %v to %v, and the preview says from %v to %v: %v",
					l, seenBefore[i], r.seen[i], wantBefore, wantAfter, answer.Pods))
			}
		}
		r.say("  the preview has the changes %v", answer.Pods)
		return firstOf(errs)
	}, err
}

// changeOf returns what the preview says about a line, or nil.
func changeOf(answer preview.Result, l line) *preview.Change {
	protocol := map[string]cluster.Protocol{"TCP": cluster.TCP, "UDP": cluster.UDP}[l.protocol]
	packet := cluster.Packet{Dst: l.to, Protocol: protocol, Port: l.port}
	if l.dialled.Is6() {
		packet.Dst = lab.Twin(l.to)
	}
	for _, g := range answer.Pods {
		i := slices.IndexFunc(g.Changes, func(c preview.Change) bool { return c.Covers(packet) })
		if i >= 0 && slices.Contains(g.Pods, "default/"+l.from) {
			return &g.Changes[i]
		}
	}
	return nil
}
