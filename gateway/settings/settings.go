// Package settings reports the settings of a gateway's host that drop a VIP's packets. They belong to the host, so the
// gateway does not change them.
package settings

import (
	"net/netip"
	"slices"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/flows/conntrack"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/inspect/trace"
)

// New returns the gateway's part.
func New(env part.Env) part.Part {
	rpFilter := func() []cluster.Problem { return rpFilterProblems(env, env.Owner.VIPs(), env.Plan()) }
	table := &fullTable{drops: conntrack.Drops}
	obstacles := func() []cluster.Problem { return table.judge(host.Obstacles("gateway", nil)) }
	mute := func() []cluster.Problem { return muteProblems(env) }
	forwarding := func() []cluster.Problem {
		return forwardingProblems(env.Owner.Holdable(), env.NodeIP, env.Host.Interfaces)
	}
	return part.Part{
		Watched: []host.ProblemSource{rpFilter, obstacles, mute, forwarding},
		Trace: func(out *trace.Gateway, _ cluster.Packet, _ netip.Addr) {
			if !out.View.Addr.IsValid() {
				return
			}
			for _, p := range slices.Concat(rpFilter(), mute(), forwarding(), obstacles()) {
				out.Settings = append(out.Settings, p.Object.String()+" "+p.Message)
			}
		},
	}
}
