package fqdn

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/gateway/part"
	"github.com/sallyport/sallyport/host/holderapi"
	"github.com/sallyport/sallyport/internal/boottime"
)

func TestAHolderReportsTheNodesThatDoNotFollowItsNames(t *testing.T) {
	vip := netip.MustParseAddr("192.0.2.10")
	node := netip.MustParseAddr("192.0.2.2")
	plan := cluster.Plan{
		Routes: []cluster.PlannedRoute{{Name: "payments", VIPs: []netip.Addr{vip}, Hosts: []string{"api.example.com"}}},
		Pods:   []cluster.PlannedPod{{Node: "n2", Routes: []int{0}}},
	}
	state := election.Status{Role: election.Holder, Since: boottime.Now()}
	s := &service{env: part.Env{
		State: func(netip.Addr) election.Status { return state },
		Latest: func() (cluster.Snapshot, bool) {
			return cluster.Snapshot{Nodes: []cluster.Node{{Name: "n2", Addrs: []netip.Addr{node}}}}, true
		},
	}}
	if found := s.followerProblems(plan); len(found) > 0 {
		t.Errorf("a new holder reports %v", found)
	}
	state.Since -= holderapi.MaxPollGap
	if found := s.followerProblems(plan); len(found) != 1 || !strings.Contains(found[0].Message, "on Node n2") {
		t.Errorf("after a silence, the holder reports %v", found)
	}
	s.followers.recordRequest(vip, node)
	if found := s.followerProblems(plan); len(found) > 0 {
		t.Errorf("after the agent's request, the holder reports %v", found)
	}
}
