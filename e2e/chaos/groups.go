package chaos

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/lab"
)

// With groups, a lab has five gateways. A label divides them into a trio and a pair, and node= gives each VIP to one of these.

// A group is a value of the nodes' label. A node without the label has the group "".
type group string

const (
	trio group = "trio"
	pair group = "pair"

	groupLabel      = "egress"
	groupedGateways = 5
	// labelSeenWithin is how long a gateway may act on a label that its node has lost.
	labelSeenWithin = 5 * time.Second
)

func (g group) other() group { return map[group]group{trio: pair, pair: trio}[g] }

func (g group) option() string { return fmt.Sprintf("node=%s=%s", groupLabel, g) }

// groupOfVIP gives every second VIP to the pair: the odd ones, or else the even ones. A VIP and its twin are in one group.
func groupOfVIP(vip netip.Addr, evenPair bool) group {
	if even := vip.As16()[15]%2 == 0; even == evenPair {
		return pair
	}
	return trio
}

// groupOptions returns the node= of each VIP.
func groupOptions(vips []netip.Addr, evenPair bool) map[netip.Addr]string {
	options := map[netip.Addr]string{}
	for _, vip := range vips {
		options[vip] = groupOfVIP(vip, evenPair).option()
	}
	return options
}

// labelling is one change of a node's label.
type labelling struct {
	group group
	at    time.Time
}

// labelGateways forms the groups, if the VIPs have any.
func (w *world) labelGateways() error {
	if len(w.Options.VIPOptions) == 0 {
		return nil
	}
	w.labels = map[int][]labelling{}
	return errors.Join(w.label(trio, w.Options.GatewayNodes[:3]...), w.label(pair, w.Options.GatewayNodes[3:]...))
}

func (w *world) label(g group, nodes ...int) (err error) {
	labels := map[string]string{}
	if g != "" {
		labels[groupLabel] = string(g)
	}
	for _, j := range nodes {
		w.labels[j] = append(w.labels[j], labelling{g, time.Now()})
		err = errors.Join(err, w.Label(j, labels))
	}
	return err
}

// relabel changes the label of some nodes of one group, and returns what restores it.
func (w *world) relabel(g group, nodes ...int) (repair func() error, err error) {
	before := w.groupOf(nodes[0])
	return func() error { return w.label(before, nodes...) }, w.label(g, nodes...)
}

func (w *world) groupOf(j int) group { return w.labels[j][len(w.labels[j])-1].group }

func (w *world) members(g group) []int {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(w.labels)), func(j int) bool { return w.groupOf(j) != g })
}

// owns reports whether the VIP's node= selects the group.
func (w *world) owns(g group, vip netip.Addr) bool {
	option, _, _ := strings.Cut(w.Options.VIPOptions[vip], ",")
	return option == g.option()
}

// gatewaysOf returns the nodes that the VIP's node= selects now, or all gateways in a lab without groups.
func (w *world) gatewaysOf(vip netip.Addr) []int {
	return slices.DeleteFunc(slices.Clone(w.Options.GatewayNodes), func(j int) bool { return w.labels != nil && !w.owns(w.groupOf(j), vip) })
}

// trespassed returns an error for each VIP that a gateway has taken without the label. The last holder may take it again.
func (w *world) trespassed() error {
	if w.labels == nil {
		return nil
	}
	gains, err := w.gains()
	last := map[netip.Addr]string{}
	for _, gain := range gains {
		if last[gain.VIP] != gain.To && !w.wasSelected(gain) {
			err = errors.Join(err, violated("%s has taken %s at %s (%s), although node= excludes it", gain.To, gain.VIP, clock(gain.Time), gain.Reason))
		}
		last[gain.VIP] = gain.To
	}
	return err
}

func (w *world) wasSelected(gain loss) bool {
	for j, history := range w.labels {
		for i, l := range history {
			ended := i+1 < len(history) && gain.Time.Sub(history[i+1].at) > labelSeenWithin
			if lab.NodeName(j) == gain.To && w.owns(l.group, gain.VIP) && l.at.Before(gain.Time) && !ended {
				return true
			}
		}
	}
	return false
}

// placed is the condition that each VIP with a selected gateway is on one.
func (w *world) placed(ctx context.Context) func() error {
	return func() error {
		for _, vip := range w.Options.VIPs {
			if own := w.gatewaysOf(vip); w.labels != nil && len(own) > 0 {
				if j, _, err := w.holder(ctx, vip); err != nil {
					return err
				} else if !slices.Contains(own, j) {
					return fmt.Errorf("n%d holds %s, although node= excludes it", j, vip)
				}
			}
		}
		return nil
	}
}

// separate returns an error if a gateway has a conntrack entry of a VIP that excludes it.
func (w *world) separate() (found error) {
	for j := range w.labels {
		if err := w.eachEntry(j, func(e *conntrack.Entry) {
			for _, vip := range w.Options.VIPs {
				ofVIP := e.Reply.Dst == vip || e.Original.Dst == vip || w.Options.Blocks[vip].Contains(e.Reply.Dst)
				if ofVIP && !w.owns(w.groupOf(j), vip) {
					found = fmt.Errorf("n%d has %s of %s, although node= excludes it", j, e.Original, vip)
				}
			}
		}); err != nil {
			return err
		}
	}
	return found
}
