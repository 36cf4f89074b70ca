package agent

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/conntrack"
)

func TestHairpinFlowsEndWithTheirEndpointAndTheirService(t *testing.T) {
	vip, caller, endpoint := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("10.244.1.10"), netip.MustParseAddrPort("10.244.1.11:8514")
	pods := netip.MustParsePrefix("10.244.1.0/24")
	cfg := Config{NodeName: "n1"}
	h := hairpins{node: cfg.NodeName}
	callbacks := func(protocol cluster.Protocol, endpoints ...netip.AddrPort) []cluster.PlannedCallback {
		snap := cluster.Snapshot{
			Routes: []cluster.Route{{
				Name: "logs", VIPs: []netip.Addr{vip},
				Callbacks: []cluster.Callback{{From: []netip.Prefix{pods}, Ports: []cluster.Port{{Protocol: protocol, First: 514, Last: 514}}}},
			}},
			Namespaces: []cluster.Namespace{{Name: "shop"}},
			Nodes:      []cluster.Node{{Name: "n1", PodCIDRs: []netip.Prefix{pods}}},
			Services:   []cluster.Service{{Namespace: "shop", Name: "syslog", Annotation: "logs", Ports: []cluster.ServicePort{{Protocol: protocol, Port: 514, Pods: endpoints}}}},
		}
		plan, _ := cluster.Build(cfg.local(snap), nil)
		return h.allowedCallbacks(snap, nil, plan)
	}
	for _, protocol := range []cluster.Protocol{cluster.TCP, cluster.UDP} {
		saved := callbacks(protocol, endpoint)
		flow := &conntrack.Entry{
			Original: conntrack.Tuple{Protocol: uint8(protocol), Src: caller, Dst: vip, DstPort: 514},
			Reply:    conntrack.Tuple{Src: endpoint.Addr(), SrcPort: endpoint.Port()},
		}
		unchanged, withoutEndpoint, withoutService := hairpinEnded(saved, saved, flow), hairpinEnded(saved, callbacks(protocol), flow), hairpinEnded(saved, nil, flow)
		if unchanged || withoutEndpoint != (protocol == cluster.UDP) || !withoutService {
			t.Errorf("%s ends: with no change %t, without an endpoint %t, without the Service %t", protocol, unchanged, withoutEndpoint, withoutService)
		}
		moved := slices.Clone(saved)
		moved[0].VIP = vip.Next()
		kept := cluster.WithFormerVIPs(saved, moved)
		if hairpinEnded(saved, kept, flow) || !hairpinEnded(kept, cluster.WithFormerVIPs(kept, nil), flow) {
			t.Errorf("%s must keep a VIP that leaves the route, and end with the Service", protocol)
		}
	}
}
