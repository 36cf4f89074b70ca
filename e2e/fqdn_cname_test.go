package e2e

import (
	"fmt"
	"testing"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// dropHoldersReplies is an iptables rule that cuts a node off from the holder's list of names.
const dropHoldersReplies = " INPUT -p tcp --sport 7966 -j DROP"

// A response for the target alone belongs to the route only if the holder has seen that target.
func TestAPodLearnsNoCNAMETargetThatTheHolderCannotConfirm(t *testing.T) {
	t.Parallel()
	w, server := dnsLab(t)
	node := w.Others(w.holder())[0]
	w.sh(lab.NodeName(3), "sysctl -qw net.ipv4.icmp_ratelimit=0") // so that each lookup fails at once
	for _, outage := range []struct{ of, host, rule string }{
		{"holder", lab.NodeName(node), dropHoldersReplies},
		{"dns-server", lab.NodeName(3), fmt.Sprintf(" INPUT -p udp --dport %d -j REJECT", dnsPort)},
	} {
		name, target := outage.of+".pay.example", outage.of+".cdn.example"
		server.set(target, dnsName{addrs: 1, ttl: 300})
		server.set(name, dnsName{cname: target, ttl: 300})
		query := dnsCase{pod: selected(node), server: nodeLocalDNS, network: "tcp", kind: dns.TypeCNAME, name: name, how: "CNAME query"}
		ask := func() (response dns.Msg) {
			wire, err := w.exchangeDNS(query.pod, query, await.Limit)
			w.must(err)
			w.must(response.Unpack(wire))
			return response
		}

		w.sh(outage.host, "iptables -I%s", outage.rule)
		if response := ask(); response.Rcode != dns.RcodeServerFailure {
			query.name, query.kind = target, dns.TypeA
			t.Fatalf("the pod got %v, want SERVFAIL; it follows the record: %v", response.Answer, w.compareDNS(query))
		}

		w.sh(outage.host, "iptables -D%s", outage.rule)
		await.True(t, "the pod gets the CNAME record", func() bool { return len(ask().Answer) > 0 })
		w.must(w.compareDNS(query))
	}
}
