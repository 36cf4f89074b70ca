package e2e

import (
	"testing"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// A response for the target alone belongs to the route only if the holder has seen that target.
func TestAPodLearnsNoCNAMETargetWhileTheHolderIsAway(t *testing.T) {
	t.Parallel()
	const name, target, cutOff = "eu.pay.example", "edge.cdn.example", " INPUT -p tcp --sport 7966 -j DROP"
	w, server := dnsLab(t)
	server.set(target, dnsName{addrs: 1, ttl: 300})
	server.set(name, dnsName{cname: target, ttl: 300})
	node := w.Others(w.holder())[0]
	query := dnsCase{pod: selected(node), server: nodeLocalDNS, network: "tcp", kind: dns.TypeCNAME, name: name, how: "CNAME query"}
	ask := func() (response dns.Msg) {
		wire, err := w.exchangeDNS(query.pod, query, await.Limit)
		w.must(err)
		w.must(response.Unpack(wire))
		return response
	}

	w.sh(lab.NodeName(node), "iptables -I"+cutOff)
	if response := ask(); response.Rcode != dns.RcodeServerFailure {
		query.name, query.kind = target, dns.TypeA
		t.Fatalf("the pod got %v, want SERVFAIL; it follows the record: %v", response.Answer, w.compareDNS(query))
	}

	w.sh(lab.NodeName(node), "iptables -D"+cutOff)
	await.True(t, "the pod gets the CNAME record", func() bool { return len(ask().Answer) > 0 })
	w.must(w.compareDNS(query))
}
