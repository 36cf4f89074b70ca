package e2e

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/datapath/rootonly"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/lab"
)

func TestADormantNodeKeepsEveryGuarantee(t *testing.T) {
	t.Parallel()
	plain := prepareFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, Masquerade: lab.MasqueradeNft}, families)
	plain.must(plain.RemovePod(selected(2)))
	plain.begin()
	w := plain.watchForgeries()
	_, err := w.AddPod(lab.PodSpec{Name: "unknown", Node: 2, Unlisted: true})
	w.must(err)
	pod, own := unselected(2), lab.Sender{Host: unselected(2)}
	for _, f := range families {
		w.seenEventually(selected(1), f.partner, f.vip)
		w.sees(pod, f.public, f.node(2))
		for _, c := range []struct {
			what, reason string
			send         func()
		}{
			{"an unknown pod", steer.UnknownPod, w.sends(lab.Sender{Host: "unknown"}, f.partner, forgedPort, nil)},
			{"a pod as the VIP", steer.ForgedSource, w.sends(borrowing(pod, f.vip), f.partner, forgedPort, nil)},
			{"a pod as a node, to the tunnel", steer.ForgedSource, w.tunnels(borrowing(pod, f.node(1)), f, selected(1), forgedPort)},
			{"a pod as a node, to the holder's API", steer.ForgedSource, w.connects(borrowing(pod, f.node(1)), f.vip, holderAPIPort)},
			{"a pod to the tunnel", steer.UnknownSender, w.tunnels(own, f, selected(1), forgedPort)},
			{"a pod to the holder's API", steer.UnknownSender, w.connects(own, f.vip, holderAPIPort)},
			{"a user to the holder's API", rootonly.Refused, w.connects(lab.Sender{Host: "n2", UID: 65534}, f.vip, holderAPIPort)},
		} {
			w.drops(f.name+": "+c.what, lab.Agent, 2, c.reason, c.send)
		}
	}
	state, err := w.Exec("n2", "sh", "-c", "ip rule; ip -6 rule; nft list table ip sally_node; nft list table ip6 sally_node")
	w.must(err)
	if strings.Contains(state, "proto 83") || strings.Contains(state, "hook forward") || strings.Count(state, "filter hook prerouting") != 2 {
		t.Errorf("a dormant node has an ip rule, or more than one base chain for forwarded packets:\n%s", state)
	}
	if problems := w.status(lab.Agent, 2).Problems; len(problems) > 0 {
		t.Errorf("a dormant node has the problems %v", problems)
	}

	// The lab fails the test if the partner gets a packet from another address than the VIP.
	annotations := map[string]string{lab.RoutesAnnotation: "payments"}
	_, err = w.AddPod(lab.PodSpec{Name: "first", Node: 2, Addr: netip.MustParseAddr("10.244.2.140"), Annotations: annotations})
	w.must(err)
	for _, f := range families {
		w.seenEventually("first", f.partner, f.vip)
	}
}
