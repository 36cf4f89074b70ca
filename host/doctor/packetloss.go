package doctor

import (
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

// These checks of `sallyport doctor` find the conditions under which the kernel loses packets. The host cannot see the losses
// themselves.

// mergedUDP finds a gateway's interfaces on which GRO merges forwarded UDP packets. Linux cannot forward a merged VXLAN-GPE
// packet, so such a gateway loses tunnel packets while it relays them to another gateway, as during a handover.
func mergedUDP(h Host) (out []cluster.Problem) {
	for name, features := range h.Kernel.MergesUDP {
		out = append(out, cluster.GROMergesUDP.On(cluster.KindInterface.Named(name),
			"has "+strings.Join(features, " and ")+" on, so this gateway can lose pods' packets while it relays them").
			WithFix("run ethtool -K "+name+" "+strings.Join(features, " off ")+" off, if tunnel packets arrive by this interface"))
	}
	return out
}

// podTunnels finds pods that send VXLAN or Geneve through a VIP, on a node whose gateway may hold a VIP. While that node holds
// the VIP, such a pod's checksum offload gives wrong outer UDP checksums, as it does with plain masquerading. A gateway cannot hold
// a VIP if it only votes, or if the VIP's node= option excludes it.
func podTunnels(hosts []Host) (out []cluster.Problem) {
	mayHold := map[string]bool{}
	for _, h := range hosts {
		isEligible := func(v VIP) bool { return v.WhyIneligible != status.VoteOnly && !v.ExcludedByNode }
		if h.Program == "gateway" && slices.ContainsFunc(h.VIPs, isEligible) {
			mayHold[h.Node] = true
		}
	}
	for _, h := range hosts {
		if !mayHold[h.Node] {
			continue
		}
		for _, pod := range h.Kernel.TunnellingPods {
			out = append(out, cluster.PodSendsTunnels.Advise(cluster.KindPod.Named("address "+pod.String()),
				"sends VXLAN or Geneve through a VIP, and its UDP checksums can be wrong while its node "+h.Node+" holds that VIP"))
		}
	}
	return out
}

// fragments finds a node with br_netfilter that has fragmented IPv6 datagrams for the tunnel.
func fragments(h Host) []cluster.Problem {
	if !h.Kernel.Refragments {
		return nil
	}
	return []cluster.Problem{cluster.BridgeRefragments.Advise(cluster.KindSysctl.Named("net.bridge.bridge-nf-call-ip6tables"),
		"is 1, and this node has fragmented IPv6 datagrams for the tunnel: "+
			"those of pods behind a bridge are lost on a path with a smaller MTU")}
}
