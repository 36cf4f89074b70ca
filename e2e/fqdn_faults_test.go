package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/florianl/go-nfqueue/v2"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// resolves waits until a pod is told the address, and demands that the partner then sees the VIP there.
func (w *world) resolves(pod, name string, addr netip.Addr) {
	w.t.Helper()
	w.await(func() error {
		if got := w.resolver(pod, "udp").lossy().addresses(name); got != addr.String() {
			return fmt.Errorf("%s is %q for %s", name, got, pod)
		}
		return nil
	})
	if as, err := w.connect(pod, addr, await.Limit); err != nil || as != theVIP.String() {
		w.t.Errorf("%s at %s sees %s as %s: %v", name, addr, pod, as, err)
	}
}

// withheld demands that the node drops the response for a name, while the next one, for another name, arrives.
func (w *world) withheld(j int, name string) {
	w.t.Helper()
	dropped := func() string {
		out, err := w.Exec(lab.NodeName(j), "nft", "list", "counter", "ip", steer.TableName, steer.Uninspected)
		w.must(err)
		return out
	}
	before, r := dropped(), w.resolver(selected(j), "udp")
	r.timeout = lostAfter / 10
	w.await(func() error {
		if got := r.addresses(name); !strings.Contains(got, "timeout") {
			w.t.Fatalf("without inspection %s is %s", name, got)
		}
		if dropped() == before {
			return errors.New("no response was dropped")
		}
		return nil
	})
	if got := w.resolver(selected(j), "udp").addresses("www.other.example"); got != "198.51.100.1" {
		w.t.Errorf("without inspection another name is %s", got)
	}
}

func TestUninspectedDNSResponsesFailClosed(t *testing.T) {
	t.Parallel()
	const alias = "bank.shop.svc.cluster.local"
	w, z := hosts(t, lab.Options{GatewayNodes: []int{1}}, byHost+`- {host: "**.deep.example"}`+"\n")
	z.Set("www.other.example", "198.51.100.1")
	for _, name := range []string{theHost, "eu1.pay.example", "a.b.c.deep.example", theHost + ".shop.svc.cluster.local"} {
		z.Set(name, partner.String())
	}
	z.Alias(alias, theHost)
	z.Set("db.crm.example", lab.PublicAddr.String())
	w.must(w.Manifests.WriteRoute("crm", "vip: 192.0.2.10\nnamespaceSelector: {matchLabels: {team: crm}}\ndestinations: [{host: db.crm.example}]\n"))
	w.begin()
	w.moving()
	w.resolves(selected(2), alias, partner)
	w.await(func() error { // the alias gets its rule a moment later
		out, err := w.Exec(lab.NodeName(2), "nft", "list", "chain", "ip", steer.TableName, "dns-aliases")
		if err == nil && !strings.Contains(out, "drop") {
			err = errors.New(out)
		}
		return err
	})

	// Another program removes the queue's rule: the agent puts it back. From Linux 6.9, the kernel refuses the removal.
	_, err := w.Exec(lab.NodeName(2), "sh", "-c", "nft delete table ip sally_dns || nft list table ip sally_dns")
	w.must(err)
	w.resolves(selected(2), "eu1.pay.example", partner)

	w.must(w.agent(2).Kill())
	for _, name := range []string{theHost, "EU1.pay.example", "a.b.c.deep.example", theHost + ".shop.svc.cluster.local", alias} {
		w.withheld(2, name)
	}
	if got := w.resolverAt(selected(2), "udp", clusterDNS).addresses("db.crm.example"); got != lab.PublicAddr.String() {
		t.Errorf("the host of another team's route is %q", got)
	}

	// Another process has the queue's number when the agent comes back. It gives no verdicts, as a hung agent would not.
	node, err := w.Namespace(lab.NodeName(2))
	w.must(err)
	var other *nfqueue.Nfqueue
	w.must(node.Do(func() (err error) {
		other, err = nfqueue.Open(&nfqueue.Config{NfQueue: 7966, Copymode: nfqueue.NfQnlCopyMeta})
		return err
	}))
	listening, stop := context.WithCancel(t.Context())
	defer stop()
	w.must(other.RegisterWithErrorFunc(listening, func(nfqueue.Attribute) int { return 0 }, func(error) int { return 1 }))
	_, err = w.StartAgent(2)
	w.must(err)
	w.says(lab.Agent, 2, "EgressRoute payments", "another process listens on NFQUEUE 7966", "--names-port")
	stop()
	other.Close()
	w.resolves(selected(2), "a.b.c.deep.example", partner)

	// No pod has asked this agent for the alias.
	w.must(w.agent(2).Kill())
	w.withheld(2, alias)
}

// A pod can choose its DNS server, but not the addresses that the route admits.
func TestAPodsOwnDNSServerAddsNoDestination(t *testing.T) {
	t.Parallel()
	w, z := hosts(t, lab.Options{GatewayNodes: []int{1}}, byHost)
	z.Set(theHost, partner.String())
	own := lab.NewZone()
	own.Set(theHost, lab.PublicAddr.String())
	own.Set("private.pay.example", lab.PublicAddr.String())
	w.must(own.Serve(w.Lab, lab.NodeName(1), netip.AddrPortFrom(w.NodeIP(1), 53)))
	defer own.Close()
	w.begin()
	w.moving()
	w.resolves(selected(2), theHost, partner)
	r := w.resolverAt(selected(2), "udp", w.NodeIP(1))
	for name, want := range map[string]string{theHost: partner.String(), "private.pay.example": "SERVFAIL"} {
		if got := r.addresses(name); got != want {
			t.Errorf("%s is %s, want %s", name, got, want)
		}
	}
	if as, err := w.connect(selected(2), lab.PublicAddr, await.Limit); err != nil || as != w.NodeIP(2).String() {
		t.Errorf("the address of the pod's own server sees %s: %v", as, err)
	}
	for role, j := range map[lab.Role]int{lab.Agent: 2, lab.Gateway: 1} {
		w.says(role, j, "EgressRoute payments", "for private.pay.example, which the VIP's holder could not confirm", "--names-server")
	}
}

// The DNS server is a pod on the same bridge, and the bridge does not call netfilter.
func TestDNSThatBypassesNetfilterIsReported(t *testing.T) {
	t.Parallel()
	w, z := hosts(t, lab.Options{GatewayNodes: []int{1}}, byHost)
	z.Set("eu1.pay.example", lab.PublicAddr.String())
	server := w.addrOf(unselected(2))
	w.must(z.Serve(w.Lab, unselected(2), netip.AddrPortFrom(server, 53)))
	bridgeCallsNetfilter := func(value string) {
		_, err := w.Exec(lab.NodeName(2), "sysctl", "-qw", "net.bridge.bridge-nf-call-iptables="+value)
		w.must(err)
	}
	bridgeCallsNetfilter("0")
	w.begin()
	w.moving()
	reported := func(want bool) func() error {
		return func() error {
			addr, err := netip.ParseAddr(w.resolverAt(selected(2), "udp", server).lossy().addresses("eu1.pay.example"))
			if err == nil {
				_, err = w.connect(selected(2), addr, lostAfter)
			}
			if said := fmt.Sprint(w.status(lab.Agent, 2).Problems); err == nil && strings.Contains(said, "bridge-nf-call-iptables=1") != want {
				err = errors.New(said)
			}
			return err
		}
	}
	w.await(reported(true))
	bridgeCallsNetfilter("1")
	w.await(reported(false))
	if as, err := w.connect(selected(2), lab.PublicAddr, await.Limit); err != nil || as != theVIP.String() {
		t.Errorf("after the fix the partner sees %s: %v", as, err)
	}
}

func TestACIDRThatBecomesAHostStaysSteeredWhileDNSIsDown(t *testing.T) {
	t.Parallel()
	w, _ := hosts(t, lab.Options{GatewayNodes: []int{1}}, payments)
	w.begin()
	w.seenEventually(selected(2), partner, theVIP)
	w.must(w.Manifests.WriteRoute("payments", "vip: 192.0.2.10\nnamespaceSelector: {}\ndestinations: [{host: api.partner.example}]\n"))
	w.says(lab.Gateway, 1, theHost, "NXDOMAIN")
	w.await(func() error {
		if len(w.status(lab.Agent, 2).Names) == 0 {
			return errors.New("the agent does not have the edit")
		}
		return nil
	})
	w.sees(selected(2), partner, theVIP)
	if notes := fmt.Sprint(w.status(lab.Gateway, 1).Notes); !strings.Contains(notes, "203.0.113.5/32 stay in effect") {
		t.Errorf("the notes are %s", notes)
	}
	w.noLeak()
}

// In a rolling upgrade an agent and the holder differ in either way, and each reads the list that the other saved.
func TestNamesResolveInEveryMixtureWithTheLastRelease(t *testing.T) {
	t.Parallel()
	repeats(t, "TestAPartnerByItsName")
	old := lastRelease(t)
	w, z := hosts(t, lab.Options{GatewayNodes: []int{1}}, byHost)
	z.Set(theHost, partner.String())
	w.begin()
	w.moving()
	for i, step := range []struct {
		role    lab.Role
		node    int
		program string
	}{{lab.Agent, 2, old}, {lab.Gateway, 1, old}, {lab.Agent, 2, binary}, {lab.Gateway, 1, binary}} {
		w.exchange(step.role, step.node, step.program)
		name, addr := fmt.Sprintf("eu%d.pay.example", i), netip.AddrFrom4([4]byte{203, 0, 113, byte(20 + i)})
		_, err := w.Exec(lab.PartnerHost, "ip", "addr", "add", addr.String()+"/32", "dev", "eth0")
		w.must(err)
		z.Set(name, addr.String())
		w.resolves(selected(2), name, addr)
		w.resolves(selected(2), theHost, partner)
	}
	w.noLeak()
}

// The holder of a route's first VIP resolves its names. No gateway has the IPv6 VIP, and none is eligible for far.
func TestAPoolResolvesNamesAlthoughItsFirstVIPHasNoHolder(t *testing.T) {
	t.Parallel()
	repeats(t, "TestPools")
	far, unknown := netip.MustParseAddr("198.51.100.10"), lab.Twin(otherVIP)
	spec := func(first netip.Addr) string {
		return strings.Replace(byHost, "vip: 192.0.2.10", fmt.Sprintf("vips: ['%s', %s]", first, theVIP), 1)
	}
	w, z := hosts(t, lab.Options{GatewayNodes: []int{1}, GatewayArgs: []string{"--vip", far.String()}}, spec(unknown))
	z.Set(theHost, partner.String())
	pod := w.podWith("web", 2, theVIP, []netip.Addr{far, theVIP})
	w.must(w.StartAll())
	w.await(w.ready(lab.Agent, 2)) // the gateway is not ready while a VIP has no holder
	w.moving()
	resolves := func(name string) {
		t.Helper()
		z.Set(name, partner.String())
		w.resolves(pod, name, partner)
	}
	resolves("unknown.pay.example")
	w.must(w.Manifests.WriteRoute("payments", spec(far)))
	w.await(func() error {
		if r := w.status(lab.Agent, 2).Routes[0]; r.VIPs[0] != far {
			return fmt.Errorf("the agent has %v", r.VIPs)
		}
		return nil
	})
	resolves("vacant.pay.example")
	w.noLeak()
}

// With Calico's overlay, a gateway asks the cluster's DNS from an address of the pods' pool.
func TestAHolderInThePodsPoolResolvesWildcards(t *testing.T) {
	t.Parallel()
	server := netip.MustParseAddr("10.244.2.53")
	w := newWorld(t, lab.Options{
		Nodes: 2, GatewayNodes: []int{1}, AgentArgs: wideRanges, Env: []string{"SALLYPORT_NAMES_SERVER=" + server.String()},
	})
	z := lab.NewZone()
	t.Cleanup(z.Close)
	z.Set("eu1.pay.example", lab.PublicAddr.String())
	w.dnsPod(z, 2)
	for j, other := range map[int]int{1: 2, 2: 1} {
		w.sh(lab.NodeName(j), "ip link add vxlan.calico up type vxlan id 4096 dstport 4789 remote %s", w.NodeIP(other))
		w.sh(lab.NodeName(j), "ip address add 10.244.200.%d/24 dev vxlan.calico", j)
	}
	w.sh("n1", "ip route add %s via 10.244.200.2", server)
	w.must(w.Manifests.WriteRoute("payments", byHost))
	w.begin()
	w.await(func() error {
		_, err := netip.ParseAddr(w.resolverAt(selected(1), "udp", server).lossy().addresses("eu1.pay.example"))
		return err
	})
	w.seenEventually(selected(1), lab.PublicAddr, theVIP)
}

// With a CNI's pool as the pod CIDR, the responses to other nodes' pods have the addresses of unknown pods.
func TestTheDNSPodsNodeLeavesResponsesToOtherNodesAlone(t *testing.T) {
	t.Parallel()
	pool := []string{"--pod-cidr", "10.244.0.0/16"}
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, AgentArgs: pool, Env: []string{"SALLYPORT_NAMES_SERVER=10.244.2.53"}})
	z := lab.NewZone()
	t.Cleanup(z.Close)
	z.Set(theHost, partner.String())
	server := w.dnsPod(z, 2)
	w.must(w.Manifests.WriteRoute("payments", byHost))
	w.begin()
	w.await(func() error {
		_, err := netip.ParseAddr(w.resolverTo(selected(1), "udp", server).lossy().addresses(theHost))
		return err
	})
	w.must(w.agent(2).Kill())
	for _, network := range []string{"udp", "tcp"} {
		if got := w.resolverTo(unselected(1), network, server).addresses(theHost); got != partner.String() {
			t.Errorf("over %s, a pod without a route gets %q", network, got)
		}
	}
}
