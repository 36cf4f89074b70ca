package nft_test

import (
	"strings"
	"testing"

	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// TestPriority checks that a packet's is as others set it, or 0, where the kernel does not make one
// of the packet's type of service.
func TestPriority(t *testing.T) {
	l := newLab(t)
	l.run(l.router, "sysctl", "-qw", "net.ipv4.ip_forward_update_priority=0")
	l.run(l.router, "nft", "add table ip others; add chain ip others out { type filter hook postrouting priority 300; }; "+
		"add rule ip others out meta priority != 0 counter")
	unseen := func() {
		t.Helper()
		if rules := l.run(l.router, "nft", "list", "table", "ip", "others"); !strings.Contains(rules, "packets 0 ") {
			t.Error(rules)
		}
	}
	table := steering(map[string]int{pods[0]: 0}, []nf.Target{target(markB, "203.0.113.0/24", udp(443, 443)), target(markC, "203.0.113.5/32")})
	l.apply(table)
	l.via("b", "udp", pods[0], servers[2]+":443")
	l.via("c", "tcp", pods[0], servers[0]+":443")
	l.via("out", "tcp", pods[0], servers[3]+":443")
	unseen()
	table.Chains = []nf.Chain{{Name: "born", Hook: nf.PreroutingMangle, Rules: []nf.Rule{
		{Match: nf.Match{Direction: nf.Reply}, Action: nf.Return{}},
		{Action: nf.Classify{By: "routes"}},
		{Match: nf.Match{ConnMark: &nf.Masked{Value: markB, Mask: markMask}}, Count: "by_b", Action: nf.Return{}},
	}}}
	l.apply(table)
	l.via("out", "udp", pods[0], servers[2]+":443")
	if l.counted(tableName)["by_b"] == 0 {
		t.Error("the look-up found nothing")
	}
	unseen()
}
