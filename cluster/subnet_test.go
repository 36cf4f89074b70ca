package cluster

import (
	"net/netip"
	"strings"
	"testing"
	"time"
)

func subnetPod(name, node, subnet string) Pod {
	p := annotated(pod("shop", name, node), "payments")
	p.Subnets = []netip.Prefix{cidr(subnet)}
	for a := p.Subnets[0].Addr(); p.Subnets[0].Contains(a); a = a.Next() {
		p.Addrs = append(p.Addrs, a)
	}
	return p
}

func TestARestartedContainerKeepsItsAddress(t *testing.T) {
	container := addr("10.244.1.2")
	for _, p := range []Pod{subnetPod("subnet", "n1", "10.244.1.0/30"), {Name: "without a UID", Addrs: []netip.Addr{container}}} {
		var tenancy OwnerTracker
		for _, port := range []int{5, 0, 6, 7} {
			network := NodeNetwork{}
			if port != 0 {
				network = NodeNetwork{LinkOf: map[netip.Addr]PodLink{container: {Interface: port}}, Interfaces: map[int]bool{port: true}}
			}
			got := tenancy.Update([]Pod{p}, network, true, time.Time{}).Pods[0].Addrs
			if home := tenancy.PodLinks()[container]; len(got) != len(p.Addrs) || home.Interface != port {
				t.Errorf("%s has lost its address behind port %d: it has %v behind %v", p.Name, port, got, home)
			}
		}
	}
}

func TestAFaultOfASubnetIsOneProblem(t *testing.T) {
	for want, pods := range map[string][]Pod{
		"10.244.1.128/25 is also the address of Pod shop/b": {subnetPod("a", "n1", "10.244.1.0/24"), subnetPod("b", "n2", "10.244.1.128/25")},
		"10.244.1.7 is also the address of Pod shop/b":      {subnetPod("a", "n1", "10.244.1.0/24"), pod("shop", "b", "n1", "10.244.1.7")},
		"there is no Node n9":                               {subnetPod("a", "n9", "10.244.1.0/24")},
	} {
		s := cluster()
		s.Pods = pods
		if _, found := Build(s, nil); len(found) != 1 || !strings.Contains(found[0].Message, want) {
			t.Errorf("%d problems, want one with %q: %.300v", len(found), want, found)
		}
	}
}

func TestOverlappingPodCIDRsAreNoted(t *testing.T) {
	var s Snapshot
	for name, podCIDR := range pairs("a", "172.17.0.0/16", "b", "172.17.0.0/16", "c", "172.17.1.0/24", "d", "172.17.9.0/24", "e", "172.18.0.0/24") {
		s.Nodes = append(s.Nodes, Node{Name: name, PodCIDRs: []netip.Prefix{cidr(podCIDR), cidr(podCIDR)}})
	}
	noted := ""
	for _, n := range Notes(s) {
		noted += n.Object.Name
	}
	if noted != "bcd" {
		t.Errorf("the noted Nodes are %q, want b, c and d", noted)
	}
}

func TestASubnetOutsideItsNodeIsNoted(t *testing.T) {
	notes := Notes(Snapshot{
		Nodes: []Node{{Name: "n1", PodCIDRs: []netip.Prefix{cidr("10.89.1.0/24")}}, {Name: "n2"}},
		Pods:  []Pod{subnetPod("inside", "n1", "10.89.1.0/25"), subnetPod("stray", "n1", "10.89.3.0/24"), subnetPod("unjudged", "n2", "10.89.2.0/24")},
	})
	if len(notes) != 1 || notes[0].Object.Name != "shop/stray" {
		t.Errorf("want one note, of the Pod stray: %v", notes)
	}
}
