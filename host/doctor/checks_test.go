package doctor

import (
	"encoding/json"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/status"
)

var vip = netip.MustParseAddr("192.0.2.10")

// well are an agent and two gateways with nothing wrong.
func well() []Host {
	v := VIP{Addr: vip, Interface: "eth0", Holder: "gw-0", Voters: 2, Replicas: 2, Replicated: true}
	held := v
	held.Held, held.Standbys = true, []Standby{{Name: "gw-1", InSync: true}}
	kernel := Kernel{Release: "6.1.0-13-amd64", ConntrackCount: 10, ConntrackMax: 100, ARPIgnore: map[string]int{"eth0": 1}}
	gw := func(name, node string, v VIP) Host {
		return Host{Program: "gateway", Name: name, Node: node, Version: "v1", Netfilter: "nftables", Priority: "nice -20", Live: true, VIPs: []VIP{v}, Kernel: kernel}
	}
	agent := Host{Program: "agent", Node: "n1", Version: "v1", Netfilter: "nftables", Live: true, VIPs: []VIP{{Addr: vip}}, Kernel: kernel,
		Paths: []Path{{To: vip, Device: "sally0", Size: 1500, LargestReturned: 1500}}}
	return []Host{gw("gw-0", "n1", held), gw("gw-1", "n2", v), agent}
}

func TestNothingIsFoundWhereNothingIsWrong(t *testing.T) {
	if r := Examine(well(), nil); len(r.Findings) != 0 || r.Hosts != 3 || r.Errors() {
		t.Errorf("%+v", r)
	}
}

// Agent and gateway of a host see the same, and several things of one object.
func TestWhatTwoProgramsSayAlikeIsToldOnce(t *testing.T) {
	h := well()
	for _, i := range []int{0, 2} {
		h[i].Problems = []cluster.Problem{
			{Object: cluster.ObjectOf("ip rule 95"), Field: "--table-base", Reason: cluster.Misconfigured, Message: "leads to one of ours"},
			{Object: cluster.ObjectOf("ip rule 95"), Field: "--rule-priority", Reason: cluster.Misconfigured, Message: "has our priority"},
		}
	}
	if r := Examine(h, nil); len(r.Findings) != 2 {
		t.Errorf("%d findings, want 2: %+v", len(r.Findings), r.Findings)
	}
}

func TestEachCheck(t *testing.T) {
	problem := func(object, field string, reason cluster.Reason) []cluster.Problem {
		return []cluster.Problem{{Object: cluster.ObjectOf(object), Field: field, Reason: reason, Message: "told: do this"}}
	}
	dropping := func(object, field string, reason cluster.Reason) []cluster.Problem {
		found := problem(object, field, reason)
		found[0].Effect = cluster.Drop
		return found
	}
	for _, test := range []struct {
		name     string
		spoil    func(h []Host)
		check    string
		severity Severity
		where    string
		found    string
	}{
		{"not applied", func(h []Host) { h[2].ApplyError = "no room" }, "applied", Error, "n1", "no room"},
		{"the first view is not applied yet", func(h []Host) { h[2].NeverApplied = true }, "applied", Warning, "n1", "still being applied"},
		{"an impaired holder", func(h []Host) { h[0].VIPs[0].Impaired, h[1].VIPs[0].Impaired = []string{"routing"}, []string{"mover"} }, "impaired", Error, "n1", "impaired (routing)"},
		{"a small neighbour table", func(h []Host) {
			h[1].Kernel.Neighbours = []Neighbours{{Limit: 1024, Nodes: 768}, {IPv6: true, Limit: 1024, Nodes: 769}}
		}, "neighbours", Warning, "n2", "769 nodes"},
		{"GRO for forwarded UDP", func(h []Host) { h[1].Kernel.MergesUDP = map[string][]string{"eth0": {"rx-gro-list"}} }, "offload", Warning, "n2", "rx-gro-list"},
		{"a pod's tunnel", func(h []Host) { h[2].Kernel.TunnellingPods = []netip.Addr{vip.Next()} }, "offload", Info, "", "its node n1"},
		{"fragments behind a bridge", func(h []Host) { h[2].Kernel.Refragments = true }, "fragments", Info, "n1", "smaller MTU"},
		{"too many pods", func(h []Host) { h[0].Size = Size{Nodes: 5000, Pods: 150_001, Selected: 15_000, Routes: 1000} }, "size", Warning, "", "150001 pods"},
		{"agents that watch many nodes", func(h []Host) { h[2].Size = Size{Nodes: 3000, WatchesAllNodes: true} }, "api-load", Warning, "", "30000 events"},
		{"saved view", func(h []Host) { h[1].Live = false }, "view", Warning, "n2", "its saved cluster state"},
		{"no view", func(h []Host) { h[1].Live, h[1].NoView = false, true }, "view", Error, "n2", "has no cluster state yet"},
		{"rp_filter", func(h []Host) {
			h[2].Problems = dropping("sysctl net.ipv4.conf.sally0.rp_filter", "", cluster.Misconfigured)
		}, "problems", Error, "n1", "told"},
		{"small MTU of an interface", func(h []Host) { h[2].Problems = dropping("interface eth0", "", cluster.Misconfigured) }, "problems", Error, "n1", "told"},
		{"foreign tunnel", func(h []Host) {
			h[2].Problems = problem("interface flannel.1", "--tunnel-port", cluster.Misconfigured)
		}, "problems", Warning, "n1", "--tunnel-port: told"},
		{"foreign mark", func(h []Host) {
			h[2].Problems = problem("nftables table ip other", "--mark-mask", cluster.Misconfigured)
		}, "problems", Warning, "n1", "--mark-mask: told"},
		{"a gateway of no Node", func(h []Host) { h[0].Problems = dropping("Node n1", "status.addresses", cluster.UnknownNode) }, "problems", Error, "", "status.addresses: told"},
		{"a pod of no Node", func(h []Host) { h[0].Problems = problem("Pod default/x", "spec.nodeName", cluster.UnknownNode) }, "problems", Warning, "", "spec.nodeName: told"},
		{"another owner", func(h []Host) { h[0].Problems = dropping("VIP 192.0.2.10", "", cluster.Duplicate) }, "problems", Error, "n1", "told"},
		{"no gateway for a VIP", func(h []Host) { h[0].Problems = dropping("EgressRoute x", "spec.vip", cluster.UnknownVIP) }, "problems", Error, "", "told"},
		{"no holder", func(h []Host) { h[0].VIPs[0].Held, h[0].VIPs[0].WhyIneligible = false, "no carrier" }, "holder", Error, "", "no carrier"},
		{"the holder does not say so", func(h []Host) { h[0].VIPs[0].Held = false }, "holder", Error, "", "no gateway that answers"},
		{"no quorum", func(h []Host) {
			h[0].VIPs[0].Held = false
			h[0].VIPs[0].Voters, h[1].VIPs[0].Voters = 1, 1
		}, "holder", Error, "", "at most 1 of 2"},
		{"two holders", func(h []Host) {
			h[1].VIPs[0].Held, h[1].VIPs[0].Standbys = true, h[0].VIPs[0].Standbys
		}, "holder", Error, "", "n1 and n2"},
		{"a gateway is not heard", func(h []Host) {
			for i := range 2 {
				h[i].VIPs[0].Replicas = 3
			}
		}, "holder", Warning, "", "2 of 3"},
		{"a standby that could not hold", func(h []Host) { h[1].VIPs[0].WhyIneligible = "eth0 is down" }, "holder", Warning, "", "n2: eth0 is down"},
		{"versions", func(h []Host) { h[1].Version = "v2" }, "version", Warning, "", "v1, v2"},
		{"clock", func(h []Host) { h[1].ClockAhead, h[1].ClockUncertainty = -9*time.Second, time.Second }, "clock", Warning, "n2", "-9s"},
		{"priority", func(h []Host) { h[1].Priority, h[1].PriorityRefused = "normal: CAP_SYS_NICE missing", true }, "priority", Warning, "n2", "CAP_SYS_NICE"},
		{"CPU limit", func(h []Host) { h[1].Kernel.CPULimit = 0.2 }, "priority", Warning, "n2", "is limited to 0.2 CPUs"},
		{"lag", func(h []Host) {
			h[0].VIPs[0].Standbys = []Standby{{Name: "gw-1", InSync: true, Lag: 3 * time.Second}, {Name: "gw-2", InSync: true}}
		}, "replication", Warning, "n1", "gw-1 lags by 3s"},
		{"not caught up", func(h []Host) {
			h[0].VIPs[0].Standbys = []Standby{{Name: "gw-1"}, {Name: "gw-2", InSync: true}}
		}, "replication", Warning, "n1", "gw-1 has not caught up"},
		{"no standby", func(h []Host) { h[0].VIPs[0].Standbys = nil }, "replication", Warning, "n1", "no standby"},
		{"MTU", func(h []Host) { h[2].Paths[0].LargestReturned = 1400 }, "mtu", Error, "n1", "the path MTU is too small: packets of 1400 bytes pass, but the tunnel needs 1500"},
		{"WireGuard", func(h []Host) { h[2].Kernel.BypassedWireGuard = "flannel-wg" }, "encryption", Info, "n1", "does not encrypt"},
		{"no way", func(h []Host) { h[2].Paths[0].LargestReturned = 0 }, "mtu", Error, "n1", "no ping"},
		{"not probed", func(h []Host) { h[2].Paths[0].Error = "no NET_RAW" }, "mtu", Warning, "n1", "no NET_RAW"},
		{"marks are reflected", func(h []Host) { h[2].Kernel.FwmarkReflect = true }, "mark", Error, "n1", "fragmentation needed"},
		{"ARP", func(h []Host) {
			h[1].Problems = []cluster.Problem{ARPIgnored("eth0.arp_ignore", "is 8", vip)}
		}, "arp", Error, "n2", "is 8"},
		{"kube-proxy", func(h []Host) { h[1].Kernel.IPVSAddrs = []netip.Addr{vip} }, "kube-proxy", Error, "n2", "192.0.2.10"},
		{"kube-proxy's mode ipvs", func(h []Host) { h[2].Kernel.IPVSAddrs = []netip.Addr{netip.MustParseAddr("10.96.0.1")} }, "kube-proxy", Warning, "n1", "through a Service"},
		{"a second pod's ESP", func(h []Host) {
			h[2].Kernel.Unanswered = []Portless{{netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("203.0.113.9"), "ESP"}}
		}, "conntrack", Warning, "", "sends ESP to 203.0.113.9 through a VIP, and gets no reply"},
		{"pods' packets dropped", func(h []Host) {
			h[2].Firewall = []Dropped{{Packets: 7, Device: "sally0", Port: 4793, Chains: []string{"nftables table inet theirs, chain forward, policy drop"}}}
		}, "firewall", Error, "n1", "dropped 7 packets from or to selected pods in the last few minutes, in one of: nftables table inet theirs, chain forward"},
		{"questions dropped", func(h []Host) {
			h[2].Firewall = []Dropped{{Packets: 7, DNSQueries: true, Device: "sally0", Port: 7966}}
		}, "firewall", Error, "n1", "dropped 7 DNS queries of this node's pods for FQDN destinations"},
		{"tunnel dropped", func(h []Host) {
			h[1].Firewall = []Dropped{{Packets: 7, Tunnelled: true, Device: "sally0", Port: 4793}}
		}, "firewall", Error, "n2", "dropped 7 tunnel packets"},
		{"kernel", func(h []Host) { h[2].Kernel.Missing = []string{"maps of ranges", "zones"} }, "kernel", Error, "n1", "maps of ranges, zones"},
		{"no events", func(h []Host) { h[0].Kernel.ConntrackEventsOff = true }, "conntrack", Error, "n1", "neither replicated nor audited"},
		{"conntrack nearly full", func(h []Host) { h[2].Kernel.ConntrackCount = 85 }, "conntrack", Warning, "n1", "85 of 100"},
		{"conntrack full", func(h []Host) { h[2].Kernel.ConntrackCount = 99 }, "conntrack", Error, "n1", "99 of 100"},
		{"audit without bytes", func(h []Host) {
			h[0].Kernel.ConntrackAcctOff, h[0].Audits = true, []string{"payments"}
		}, "accounting", Warning, "n1", "the audit records of payments have no packet and byte counts"},
	} {
		t.Run(test.name, func(t *testing.T) {
			hosts := well()
			test.spoil(hosts)
			r := Examine(hosts, nil)
			if len(r.Findings) != 1 {
				t.Fatalf("%+v", r.Findings)
			}
			f := r.Findings[0]
			if f.Check != test.check || f.Severity != test.severity || f.Where != test.where || !strings.Contains(f.Found, test.found) || f.Check != "problems" && f.Cure == "" {
				t.Errorf("%+v", f)
			}
		})
	}
}

// A host without an audit counts nothing, and one host alone does not have every holder.
func TestWhatIsNotWrong(t *testing.T) {
	hosts := well()
	hosts[1].Kernel.ConntrackAcctOff = true
	hosts[2].Kernel.ConntrackEventsOff = true // an agent hears of nothing
	if r := Examine(hosts[1:], nil); len(r.Findings) != 0 {
		t.Errorf("%+v", r)
	}
}

func TestWhatAllHostsSayIsToldOnce(t *testing.T) {
	hosts := well()
	for i := range hosts {
		hosts[i].Problems = []cluster.Problem{{Object: cluster.ObjectOf("Pod shop/a"), Reason: cluster.UnknownRoute, Message: "there is no such route"}}
	}
	if r := Examine(hosts, []Silent{{"agent", "n2", "refused"}}); len(r.Findings) != 1 || r.Errors() || len(r.Silent) != 1 {
		t.Errorf("%+v", r)
	}
}

func TestAGatewayThatOnlyVotesIsNoFinding(t *testing.T) {
	h := well()
	h[1].VIPs[0].WhyIneligible, h[1].VIPs[0].Interface = status.VoteOnly, ""
	if r := Examine(h, nil); len(r.Findings) > 0 {
		t.Errorf("findings: %+v", r.Findings)
	}
}

func TestAReportKeepsItsFacts(t *testing.T) {
	hosts := well()
	hosts[0].Kernel.Release = "6.12.1"
	if text, err := json.Marshal(Examine(hosts, nil)); err != nil || !strings.Contains(string(text), `"release":"6.12.1"`) {
		t.Errorf("%s: %v", text, err)
	}
}

func TestADeadPathBesideCiliumNamesItsHostFirewall(t *testing.T) {
	for _, cilium := range []bool{false, true} {
		found := paths(Host{Kernel: Kernel{Cilium: cilium}, Paths: []Path{{To: netip.MustParseAddr("192.0.2.10")}}})
		if len(found) != 1 || strings.Contains(found[0].Fix, "CiliumClusterwideNetworkPolicy") != cilium {
			t.Errorf("Cilium %t: %+v", cilium, found)
		}
	}
}
