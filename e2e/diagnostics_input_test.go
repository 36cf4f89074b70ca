package e2e

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// badInput is something wrong among the manifests.
type badInput struct {
	name   string
	do     func(w *world)
	repair func(w *world)
	// words of the one Problem that says so: object, field and cure.
	words []string
	// by is who says so; none: both.
	by []lab.Role
	// blocks means that the mistake is in the annotation of n1's unselected pod, which is then blocked.
	blocks bool
}

func writeRoute(name, spec string) func(w *world) {
	return func(w *world) { w.must(w.Manifests.WriteRoute(name, spec)) }
}

func removeObject(kind, name string) func(w *world) {
	return func(w *world) { w.must(w.Manifests.Remove(kind, "", name)) }
}

// badRoute is a route of which only one line is wrong.
func badRoute(name, spec string, words ...string) badInput {
	return badInput{
		name: name, do: writeRoute("bad", spec), repair: removeObject("EgressRoute", "bad"),
		words: append([]string{"EgressRoute bad", "egressroute-bad.yaml"}, words...),
	}
}

var badInputs = []badInput{
	{
		name: "an annotation names a route that does not exist", blocks: true,
		do:     func(w *world) { w.must(w.Annotate(unselected(1), "paymnets")) },
		repair: func(w *world) { w.must(w.Annotate(unselected(1), "")) },
		words: []string{"Pod default/pod-1-2", "sallyport.dev/egress-routes", "there is no EgressRoute paymnets",
			"create it, or correct the annotation"},
	},
	{
		name:   "a selected pod's annotation names another route that does not exist",
		do:     func(w *world) { w.must(w.Annotate(selected(1), "payments,kyc")) },
		repair: func(w *world) { w.must(w.Annotate(selected(1), "payments")) },
		words: []string{"Pod default/pod-1-1", "sallyport.dev/egress-routes", "there is no EgressRoute kyc",
			"create it, or correct the annotation"},
	},
	{
		name: "a namespace that the route does not admit", blocks: true,
		do: func(w *world) {
			w.must(w.Manifests.WriteRoute("bad", "{vip: 192.0.2.10, namespaceSelector: {matchLabels: {team: x}}, destinations: [{cidr: 198.51.100.0/24}]}"))
			w.must(w.Annotate(unselected(1), "bad"))
		},
		repair: func(w *world) {
			w.must(w.Annotate(unselected(1), ""))
			w.must(w.Manifests.Remove("EgressRoute", "", "bad"))
		},
		words: []string{"Pod default/pod-1-2", "EgressRoute bad does not allow namespace default", "remove the route from the annotation"},
	},
	{
		name:   "a VIP that nobody holds",
		do:     writeRoute("bad", "{vip: 192.0.2.77, namespaceSelector: {}, destinations: [{cidr: 198.51.100.0/24}]}"),
		repair: removeObject("EgressRoute", "bad"),
		words: []string{"EgressRoute bad", "spec.vip", "no gateway holds 192.0.2.77", "add it to the gateways' --vip",
			"or correct spec.vip"},
		by: []lab.Role{lab.Gateway},
	},
	badRoute("a malformed CIDR", "{vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: 203.0.113.0/33}]}",
		"spec.destinations[0].cidr", "203.0.113.0/33", "not a CIDR", "203.0.113.0/24"),
	badRoute("a CIDR with host bits", "{vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: 203.0.113.5/24}]}",
		"spec.destinations[0].cidr", "host bits", "write 203.0.113.0/24"),
	badRoute("a VIP twice", "{vips: [192.0.2.10, 192.0.2.10], namespaceSelector: {}, destinations: [{cidr: 203.0.113.5/32}]}",
		"spec.vips[1]", "192.0.2.10", "must not repeat an address"),
	badRoute("port 0", "{vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: 203.0.113.5/32, ports: [{port: 0}]}]}",
		"spec.destinations[0].ports[0].port", "between 1 and 65535", "leave ports out"),
	badRoute("a selector that is missing", "{vip: 192.0.2.10, destinations: [{cidr: 203.0.113.5/32}]}",
		"spec.namespaceSelector", "namespaces that may use the route", "{} for every namespace"),
	badRoute("a field that does not exist", "{vip: 192.0.2.10, namespaceSelector: {}, destinatons: [{cidr: 203.0.113.5/32}]}",
		"destinatons"),
	{
		name: "two routes that overlap",
		do: func(w *world) {
			w.must(w.Manifests.WriteRoute("wide", "{vip: 192.0.2.10, namespaceSelector: {}, limits: {connectionsPerPod: 1000}, destinations: [{cidr: 203.0.113.0/29}]}"))
			w.must(w.Annotate(selected(1), "payments,wide"))
		},
		repair: func(w *world) {
			w.must(w.Annotate(selected(1), "payments"))
			w.must(w.Manifests.Remove("EgressRoute", "", "wide"))
		},
		words: []string{"EgressRoute wide", "203.0.113.0/29", "203.0.113.5/32 of EgressRoute payments", "the longer prefix", "except"},
	},
	{
		name: "a wide range that has an API server outside of the Nodes",
		do: func(w *world) {
			w.must(w.Manifests.WriteText("kubernetes.yaml", `{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4,
				metadata: {namespace: default, name: kubernetes, labels: {kubernetes.io/service-name: kubernetes}}, endpoints: [{addresses: [198.51.100.77]}], ports: [{name: https, port: 6443}]}`))
			w.must(w.Manifests.WriteRoute("bad", "{vip: 192.0.2.10, namespaceSelector: {}, destinations: [{cidr: 198.51.100.0/24}]}"))
		},
		repair: func(w *world) {
			w.must(os.Remove(filepath.Join(w.Manifests.Dir, "kubernetes.yaml")))
			w.must(w.Manifests.Remove("EgressRoute", "", "bad"))
		},
		words: []string{"EgressRoute bad", "spec.destinations[0].cidr", "198.51.100.0/24", "API server", "add 198.51.100.77/32 to except"},
	},
	{
		name: "a file that is written by half",
		do: func(w *world) {
			text, err := os.ReadFile(w.Manifests.Path("EgressRoute", "", "payments"))
			w.must(err)
			w.must(os.WriteFile(w.Manifests.Path("EgressRoute", "", "payments"), text[:len(text)/2], 0o644))
		},
		repair: writeRoute("payments", payments),
		words:  []string{"egressroute-payments.yaml", "stays in effect"},
	},
	{
		name:   "a file that is no YAML",
		do:     func(w *world) { w.must(w.Manifests.WriteText("notes.yaml", "{what: [is, this")) },
		repair: func(w *world) { w.must(os.Remove(filepath.Join(w.Manifests.Dir, "notes.yaml"))) },
		words:  []string{"notes.yaml", "not YAML", "correct it"},
	},
	{
		name:   "the folder vanishes",
		do:     func(w *world) { w.must(os.Rename(w.Manifests.Dir, w.Manifests.Dir+"-away")) },
		repair: func(w *world) { w.must(os.Rename(w.Manifests.Dir+"-away", w.Manifests.Dir)) },
		words:  []string{"manifests", "the directory cannot be read", "restore it", "stays in effect"},
	},
	{
		name: "two Nodes of one name",
		do: func(w *world) {
			for i, address := range []string{"192.0.2.88", "192.0.2.89"} {
				w.must(w.Manifests.WriteText(fmt.Sprintf("double-%d.yaml", i), fmt.Sprintf(
					"{apiVersion: v1, kind: Node, metadata: {name: n8}, status: {addresses: [{type: InternalIP, address: %s}]}}", address)))
			}
		},
		repair: func(w *world) {
			w.must(os.Remove(filepath.Join(w.Manifests.Dir, "double-0.yaml")))
			w.must(os.Remove(filepath.Join(w.Manifests.Dir, "double-1.yaml")))
		},
		words: []string{"Node n8", "double-0.yaml", "double-1.yaml"},
	},
}

// says waits until one Problem of the program has all the words.
func (w *world) says(role lab.Role, j int, words ...string) {
	w.t.Helper()
	w.await(func() error {
		var all []string
		for _, p := range w.status(role, j).Problems {
			text := p.String()
			if !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(text, word) }) {
				return nil
			}
			all = append(all, text)
		}
		return fmt.Errorf("%s on n%d names no problem with %q, but %q", role, j, words, all)
	})
}

// logs waits until a program has written the words: what it does may be seen before.
func (w *world) logs(role lab.Role, j int, words string) {
	w.t.Helper()
	p, err := w.Program(role, j)
	w.must(err)
	w.await(func() error {
		log, err := os.ReadFile(p.Log)
		if err == nil && !strings.Contains(string(log), words) {
			err = fmt.Errorf("the log of the %s on n%d has no %q: %s", role, j, words, log)
		}
		return err
	})
}

func (w *world) content(role lab.Role, j int) {
	w.t.Helper()
	w.await(func() error {
		if p := w.status(role, j).Problems; len(p) > 0 {
			return fmt.Errorf("%s on n%d still has problems: %v", role, j, p)
		}
		return nil
	})
}

func TestBadInputIsNamedAndHarmsNothingElse(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{GatewayArgs: unhurried})
	w.holder()
	w.seenEventually(selected(1), partner, theVIP)
	for _, b := range badInputs {
		t.Run(b.name, func(t *testing.T) {
			w := &world{Lab: w.Lab, t: t}
			by := b.by
			if by == nil {
				by = []lab.Role{lab.Gateway, lab.Agent}
			}
			b.do(w)
			for _, role := range by {
				w.says(role, 1, b.words...)
			}
			for j := 1; j <= w.Options.Nodes; j++ {
				w.sees(selected(j), partner, theVIP)
				if !b.blocks || j > 1 {
					w.sees(unselected(j), lab.PublicAddr, w.NodeIP(j))
				}
			}
			b.repair(w)
			for _, role := range by {
				w.content(role, 1)
			}
			w.sees(selected(1), partner, theVIP)
		})
	}
	w.noLeak()
}

// {} is every namespace, which is not the same as nothing at all.
func TestAnEmptySelectorIsEveryNamespace(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Nodes: 1, PodsPerNode: 1})
	w.must(w.Manifests.WriteNamespace("bare", nil, nil))
	_, err := w.AddPod(lab.PodSpec{Name: "any", Namespace: "bare", Node: 1, Annotations: map[string]string{lab.RoutesAnnotation: "payments"}})
	w.must(err)
	w.must(w.StartAll())
	w.awaitReady()
	w.seenEventually("any", partner, theVIP)
	w.noLeak()
}

// An agent whose route nobody can serve drops, and never lets the pod out otherwise.
func TestAVIPThatNobodyHoldsFailsClosed(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{GatewayArgs: unhurried})
	w.must(w.Manifests.WriteRoute("nobody", "{vip: 192.0.2.77, namespaceSelector: {}, destinations: [{cidr: 203.0.113.9/32}]}"))
	w.must(w.Annotate(selected(2), "payments,nobody"))
	w.await(func() error {
		if as, err := w.SeenAs(selected(2), lab.PublicAddr, 300e6); err == nil {
			return fmt.Errorf("it leaves as %s", as)
		}
		return nil
	})
	w.says(lab.Gateway, 1, "EgressRoute nobody", "no gateway holds 192.0.2.77")
	w.sees(selected(2), partner, theVIP)
	w.sees(unselected(2), lab.PublicAddr, w.NodeIP(2))
	w.noLeak()
}

// misfit is a gateway that is configured unlike the others.
type misfit struct {
	name string
	args func(w *world) []string
	// heard are the words of the problem that the others have, own those of its own.
	heard, own []string
}

var misfits = []misfit{
	{
		name: "a wrong gossip key",
		args: func(w *world) []string {
			key := filepath.Join(w.Options.Dir, "other-key")
			w.must(os.WriteFile(key, []byte("another key, long enough to be one\n"), 0o600))
			return []string{"--gossip-key-file", key}
		},
		heard: []string{"Member 192.0.2.3", "uses another gossip key", "put the same key file on every member"},
		own:   []string{"uses another gossip key", "put the same key file on every member"},
	},
	{
		name:  "other --replicas",
		args:  func(*world) []string { return []string{"--replicas", "5", "--join", "192.0.2.4,192.0.2.5"} },
		heard: []string{"member n3", "has replicas 5, n1 has 3", "give every member the same --replicas"},
		own:   []string{"member n3", "it abstains", "correct its configuration"},
	},
	{
		name:  "other --timing",
		args:  func(*world) []string { return []string{"--timing", "wan"} },
		heard: []string{"member n3", "has timing", "give every member the same --timing"},
		own:   []string{"member n1", "has timing", "give every member the same --timing"},
	},
	{
		name:  "the --node-name of another",
		args:  func(*world) []string { return []string{"--node-name", "n2"} },
		heard: []string{"two members are named n2", "192.0.2.2", "192.0.2.3", "give one of them another name", "--node-name"},
		own:   []string{"two members are named n2", "192.0.2.2", "192.0.2.3", "give one of them another name", "--node-name"},
	},
}

// TestAMisfitIsNamedOnBothSides: the two that agree hold on whatever the third says.
func TestAMisfitIsNamedOnBothSides(t *testing.T) {
	t.Parallel()
	repeats(t, "./election/gossip TestWrongKeyIsNamedOnBothSides", "./election/gossip TestTwoMembersOfOneName")
	whole := newWorld(t, lab.Options{})
	for j := 1; j <= whole.Options.Nodes; j++ {
		_, err := whole.StartAgent(j)
		whole.must(err)
		whole.await(whole.ready(lab.Agent, j)) // before, nobody steers
	}
	for _, j := range []int{1, 2} {
		_, err := whole.StartGateway(j)
		whole.must(err)
	}
	whole.awaitHolder(1, 2)
	whole.seenEventually(selected(1), partner, theVIP)
	tr := whole.startTraffic(3)
	for _, m := range misfits {
		t.Run(m.name, func(t *testing.T) {
			w := &world{Lab: whole.Lab, t: t}
			_, err := w.StartGateway(3, m.args(w)...)
			w.must(err)
			w.says(lab.Gateway, 1, m.heard...)
			w.says(lab.Gateway, 3, m.own...)
			if v := w.status(lab.Gateway, 3).VIPs[0]; v.Held {
				t.Error("the misfit holds the VIP")
			}
			w.awaitHolder(1, 2)
			w.flowsAgain(tr, time.Now())
			w.must(w.gateway(3).Kill())
		})
	}
	whole.stop(tr)
	whole.noLeak()
}

func TestAVIPOutsideEverySubnetIsHeldByOthers(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{})
	const far = "198.51.100.10"
	for j := 1; j <= w.Options.Nodes; j++ {
		_, err := w.StartAgent(j)
		w.must(err)
		flag := far + "@eth0" // these know where it belongs
		if j == 1 {
			flag = far
		}
		_, err = w.StartGateway(j, "--vip", flag)
		w.must(err)
		w.logs(lab.Gateway, j, "SNAT rules are in place") // if n1 started long after the others, it would look like a bad rollout
	}
	w.awaitReady()
	w.says(lab.Gateway, 1, "VIP "+far, "--vip", "is not in the subnet of any interface of this host", "eth0 192.0.2.1/24",
		"correct the address, or name the interface", "this gateway is not eligible to hold it")
	w.holderOf(netip.MustParseAddr(far), 2, 3)
	w.await(func() error { // from both, until what it may have promised before it started has ended
		for _, v := range w.status(lab.Gateway, 1).VIPs {
			if (v.WhyIneligible != "") != (v.Addr.String() == far) {
				return fmt.Errorf("barred from %s: %q", v.Addr, v.WhyIneligible)
			}
		}
		return nil
	})
	w.seenEventually(selected(1), partner, theVIP)
	w.noLeak()
}

func TestEvenReplicasAreAllowedAndWarnedOf(t *testing.T) {
	t.Parallel()
	for _, c := range variants(1, []struct {
		gateways []int
		words    []string
	}{
		{[]int{1, 2}, []string{"Gateway n1", "--replicas 2 cannot survive the loss of either gateway", "run 3"}},
		{[]int{1, 2, 3, 4}, []string{"Gateway n1", "--replicas 4 survives the loss of 1", "run an odd number"}},
	}) {
		t.Run(fmt.Sprint(len(c.gateways)), func(t *testing.T) {
			w := start(t, lab.Options{Nodes: len(c.gateways), GatewayNodes: c.gateways, PodsPerNode: 1})
			w.says(lab.Gateway, 1, c.words...)
			w.seenEventually(selected(1), partner, theVIP)
			w.logs(lab.Gateway, 1, c.words[1])
			w.noLeak()
		})
	}
}
