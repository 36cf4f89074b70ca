package survey

import (
	"context"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/sallyport/sallyport/host/status"
)

// Gateways are the gateways of a cluster that have returned their status. The commands "sallyport handover" and "sallyport
// alone" each send their request to one of them.
type Gateways []Member

// AskGateways fetches the status of all gateways. It returns an error unless at least one responds.
func AskGateways(ctx context.Context, c Config, cluster Installation, forwarder Forwarder) (Gateways, error) {
	members, err := c.members(ctx, cluster)
	if err != nil {
		return nil, err
	}
	members = slices.DeleteFunc(members, func(m Member) bool { return m.Program != "gateway" })
	c.AtOnce = len(members) // query all gateways in parallel
	c.askAll(ctx, members, forwarder)
	var answered Gateways
	var silent []string
	for _, m := range members {
		switch {
		case apierrors.IsForbidden(m.err):
			return nil, fmt.Errorf("%w: you need RBAC permission to get and create pods/portforward in namespace %s", m.err, m.Namespace)
		case m.Status == nil:
			silent = append(silent, m.Pod+": "+m.Problem)
		default:
			answered = append(answered, m)
		}
	}
	if len(answered) == 0 {
		return nil, fmt.Errorf("none of the %d gateways answers: %s", len(members), strings.Join(silent, "; "))
	}
	return answered, nil
}

// Dial connects to the member's HTTP port.
func (m Member) Dial(ctx context.Context, dialer Dialer) (io.ReadWriteCloser, error) {
	if m.Outside {
		return nil, fmt.Errorf("gateway %s is outside the cluster, and accepts no change from there: run the command on its host", m.Node)
	}
	return dialer.Dial(ctx, m.Namespace, m.Pod, m.port)
}

// Holder returns the gateway that holds the VIP.
func (gs Gateways) Holder(vip netip.Addr) (Member, error) {
	for _, g := range gs {
		if slices.ContainsFunc(g.Status.VIPs, func(v status.VIP) bool { return v.Carries(vip) && v.Held }) {
			return g, nil
		}
	}
	return Member{}, fmt.Errorf("none of the gateways that answer (%s) holds %s: kubectl sallyport status shows the VIPs and their holders", gs.names(), vip)
}

// Survivor returns the gateway that "sallyport alone" may tell to hold the VIPs without a quorum. name is that of its pod or
// node, and may be "" if only one gateway responds.
//
// Survivor returns an error if a quorum of gateways responds, or if several respond and one of them knows a holder. Gateways
// that are only cut off from each other may each take the others for dead, but all still respond through the API server.
func (gs Gateways) Survivor(name string) (Member, error) {
	for _, g := range gs {
		for _, v := range g.Status.VIPs {
			switch {
			case len(gs) > v.Replicas/2:
				return Member{}, fmt.Errorf("a quorum of the gateways is running (%s): if a VIP has no holder, run kubectl sallyport doctor", gs.names())
			case v.Holder != "" && len(gs) > 1:
				return Member{}, fmt.Errorf("gateway %s holds %s, so no other may run alone", v.Holder, v.Addr)
			}
		}
	}
	for _, g := range gs {
		isTheOnlyOne := name == "" && len(gs) == 1
		if g.Pod == name || g.Node == name || isTheOnlyOne {
			return g, nil
		}
	}
	return Member{}, fmt.Errorf("name one of the gateways that answer: %s", gs.names())
}

func (gs Gateways) names() string {
	names := make([]string, len(gs))
	for i, g := range gs {
		names[i] = g.Pod
	}
	return strings.Join(names, ", ")
}
