package k8s

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// slow is a lease that no load of the machine ends: what is looked at beside other
// programs are packets, and not the time of a failover.
const slow = "gateway.timing=wan"

// TestOtherCNIs has pods on networks that other programs make, with tunnels, marks,
// masquerades and policies of their own.
func TestOtherCNIs(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		cni      *cluster.CNI
		mode     string // of kube-proxy
		settings []string
	}{
		{cluster.Flannel("vxlan"), "iptables", nil},
		{cluster.Flannel("host-gw"), "nftables", nil},
		// Calico's IPAM takes addresses from a pool, and not from each Node's podCIDRs. The chart detects the pool.
		{cluster.Calico, "iptables", nil},
		{cluster.Calico, "nftables", []string{"cluster.podCIDRs={10.244.0.0/16}"}},
	} {
		t.Run(c.cni.Name+", kube-proxy in mode "+c.mode, func(t *testing.T) {
			t.Parallel()
			w := start(t, cluster.Options{CNI: c.cni, ProxyMode: c.mode})
			w.steers(append(c.settings, slow)...)
			w.quiet()
			w.losesHolder()
			if c.cni == cluster.Calico {
				if args := w.kubectl("get", "daemonset/sallyport-agent", "-n", namespace, "-o", "jsonpath={..args}"); !strings.Contains(args, "--pod-cidr=10.244.0.0/16") {
					t.Errorf("the agents do not know Calico's pool: %s", args)
				}
				w.policies()
				w.callers()
			}
			w.noProblem()
			w.noLeak()
			w.oneHolder()
		})
	}
}

// noProblem awaits that no agent and no gateway reports a problem.
func (w *world) noProblem() {
	w.t.Helper()
	for _, j := range w.everyNode() {
		for _, role := range []lab.Role{lab.Agent, lab.Gateway} {
			w.await(func() error {
				s, err := w.status(role, j)
				if err == nil && len(s.Problems) > 0 {
					err = fmt.Errorf("the %s of n%d reports %+v", role, j, s.Problems)
				}
				return err
			})
		}
	}
}

// quiet awaits that status reports no problem, and that doctor has no finding. For minutes, doctor rightly reports the packets that
// Calico has dropped for a policy or after a boot. So call it before those.
func (w *world) quiet() {
	w.t.Helper()
	w.noProblem()
	w.plugin()
	w.await(func() error {
		r, err := w.doctor()
		if err == nil && len(r.Findings)+len(r.Silent) > 0 {
			err = fmt.Errorf("doctor finds %+v, and misses %+v", r.Findings, r.Silent)
		}
		return err
	})
}

// neighbours is what must hold beside programs of others: selected pods are seen as the
// VIP from their first packet on and through the death of the holder's node, all
// others as their node. Partners reach pods at the VIP, who see them as they are.
func (w *world) neighbours(settings ...string) {
	w.t.Helper()
	w.steers(settings...)
	w.losesHolder()
}

// bankApp has a flow that is busy enough for the fast path.
var bankApp = app{name: "bank", to: partner, routes: "payments", connects: 50 * time.Millisecond, echo: 5 * time.Millisecond}

// steers installs the chart, a route and the apps other, shop and bank, and checks their sources and the fast path.
func (w *world) steers(settings ...string) {
	w.t.Helper()
	other := w.deploy(app{name: "other", to: public, connects: 50 * time.Millisecond})
	w.seen(other, asNode)
	w.install(settings...)
	w.route()

	shop := w.deploy(app{name: "shop", to: public, routes: "payments", connects: 50 * time.Millisecond})
	bank := w.deploy(bankApp)
	for _, a := range []app{shop, bank} {
		w.first(a, asVIP)
		w.seen(a, asVIP)
	}
	w.seen(other, asNode)
	w.beside(bank)
}

// losesHolder cuts the power of the holder's node, and restores it. It needs the apps of steers.
func (w *world) losesHolder() {
	w.t.Helper()
	other, shop, bank := app{name: "other"}, app{name: "shop"}, app{name: "bank"}
	holder := w.holder(1, 2, 3)
	rest := w.Lab.Others(holder)
	calls := w.called(rest...)
	_, err := w.PowerCut(holder)
	w.must(err)
	w.holder(rest...)
	calls.goOn()
	for _, p := range w.pods(bank) {
		if p.node != holder {
			w.seenFrom(p, asVIP)
		}
	}
	w.beside(bank, holder)
	for _, p := range w.pods(other) {
		if p.node != holder {
			w.seenFrom(p, asNode)
		}
	}
	w.must(w.PowerOn(holder))
	w.must(w.AwaitNodes(w.ctx))
	w.back(other, shop, bank)
	calls.goOn()
	w.noLeak()
}

// back awaits that our programs work on every node, and that every pod of the apps runs,
// at the address that the API has: after a node's boot its pods have others.
func (w *world) back(apps ...app) {
	w.t.Helper()
	for _, j := range w.everyNode() {
		w.await(w.ready(lab.Gateway, j))
		w.await(w.ready(lab.Agent, j))
	}
	for _, a := range apps {
		w.await(func() error {
			for _, p := range w.pods(a) {
				if _, err := w.hear(p, time.Now()); err != nil {
					return err
				}
			}
			return nil
		})
	}
}

// policies demands that NetworkPolicies mean for steered pods what they mean for others.
func (w *world) policies() {
	w.t.Helper()
	egress := func(name, to string) {
		w.apply(`apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: ` + name + `}
spec:
  podSelector: {matchLabels: {app: ` + name + `}}
  policyTypes: [Egress]
  egress: [` + to + `]
`)
	}
	egress("shop", "{to: [{ipBlock: {cidr: "+public.String()+"/32}}]}")
	egress("bank", "")
	shop, bank := app{name: "shop"}, app{name: "bank"}
	w.refused(bank)
	w.seen(shop, asVIP)
	egress("shop", "")
	egress("bank", "{to: [{ipBlock: {cidr: "+partner.String()+"/32}}]}")
	w.refused(shop)
	w.seen(bank, asVIP)
	w.kubectl("delete", "networkpolicy", "shop", "bank")
	w.seen(shop, asVIP)
}
