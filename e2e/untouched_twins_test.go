package e2e

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/agent/leftovers"
	"github.com/sallyport/sallyport/e2e/lab"
)

// twins are two equal labs, of which one runs Sallyport.
type twins struct{ plain, with *world }

// The holder and the standby are on twinGateways.
const (
	twinFormerNode = 3
	twinAgentNode  = 4
	twinNodes      = 4
)

var (
	twinGateways = []int{1, 2}
	editedVIP    = theVIP.Next() // of the route that comes and goes
	floatingNet  = netip.MustParsePrefix("192.0.2.96/29")
)

func newTwins(t *testing.T, o lab.Options) twins {
	o.Nodes = twinNodes
	o.GatewayNodes = append(slices.Clone(twinGateways), twinFormerNode)
	o.VIPs = []netip.Addr{theVIP, theVIP6, editedVIP, lab.Twin(editedVIP)}
	return twins{plain: newWorld(t, o), with: newWorld(t, o)}
}

func (tw twins) both() []*world { return []*world{tw.plain, tw.with} }

// onNodes runs a function for all nodes of both labs at once.
func (tw twins) onNodes(do func(l *lab.Lab, j int) error) {
	tw.with.t.Helper()
	var g errgroup.Group
	for _, w := range tw.both() {
		for _, j := range w.ClusterNodes() {
			g.Go(func() error { return do(w.Lab, j) })
		}
	}
	tw.with.must(g.Wait())
}

// fromNodes reads all nodes of a lab at once. The result's index is the node's number.
func fromNodes[T any](w *world, read func(l *lab.Lab, j int) (T, error)) ([]T, error) {
	all := make([]T, twinNodes+1)
	var g errgroup.Group
	for _, j := range w.ClusterNodes() {
		g.Go(func() (err error) {
			all[j], err = read(w.Lab, j)
			return err
		})
	}
	return all, g.Wait()
}

// begin starts Sallyport, and takes the gateway off one node. The route has the bystanders' destinations, and callbacks.
func (tw twins) begin() {
	w := tw.with
	partners := netip.PrefixFrom(partner, 24).Masked()
	w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf(`
vips: [%q, %q]
namespaceSelector: {}
destinations: [{cidr: %q}, {cidr: %q}, {cidr: %q}, {cidr: %q}]
callbacks: [{from: [%[3]q, %[4]q], ports: [{port: %[7]d}]}]
`, theVIP, theVIP6, partners, lab.TwinRange(partners), floatingNet, lab.TwinRange(floatingNet), callbackPort)))
	var called []netip.Addr
	for _, j := range w.ClusterNodes() {
		called = append(called, selectedPodAt(j).addr, lab.Twin(selectedPodAt(j).addr))
	}
	w.must(w.Manifests.WriteService("hooks", "payments", called, lab.Called{Name: "ask", Protocol: "TCP", Port: callbackPort, Target: lab.TCPPort}))
	w.begin()
	w.must(w.gateway(twinFormerNode).Stop())
	tw.awaitSteering()
}

// awaitSteering is the control: a Sallyport that does nothing would disturb nobody.
func (tw twins) awaitSteering() {
	for _, j := range tw.with.ClusterNodes() {
		for _, f := range families {
			tw.with.sees(selected(j), f.public, f.vip)
		}
	}
}

// roles describes the nodes, for a failure's message.
func (tw twins) roles() map[int]string {
	roles := map[int]string{twinFormerNode: "a former gateway's node", twinAgentNode: "an agent's node"}
	for _, j := range twinGateways {
		var held []netip.Addr
		for _, vip := range tw.with.status(lab.Gateway, j).VIPs {
			if vip.Held {
				held = append(held, vip.Addr)
			}
		}
		roles[j] = fmt.Sprintf("a gateway's node that holds %v", held)
	}
	return roles
}

// marksInUse returns the fwmarks of the agent's ip rules. Random bits would seldom hit them.
func (tw twins) marksInUse() (marks []uint32) {
	for _, family := range []string{"-4", "-6"} {
		rules, err := tw.with.Exec(lab.NodeName(twinAgentNode), "ip", family, "rule")
		tw.with.must(err)
		for _, match := range regexp.MustCompile(`fwmark (0x[1-9a-f]\w*)`).FindAllStringSubmatch(rules, -1) {
			mark, err := strconv.ParseUint(match[1], 0, 32)
			tw.with.must(err)
			marks = append(marks, uint32(mark))
		}
	}
	slices.Sort(marks)
	return slices.Compact(marks)
}

// editRoutes adds a route with VIPs of its own, and deletes it. The agents then sweep their whole conntrack tables.
func (tw twins) editRoutes(meanwhile ...func()) {
	w := tw.with
	awaitRoutes := func(want int) {
		for role, nodes := range map[lab.Role][]int{lab.Agent: w.ClusterNodes(), lab.Gateway: twinGateways} {
			for _, j := range nodes {
				w.await(func() error {
					if got := len(w.status(role, j).Routes); got != want {
						return fmt.Errorf("the %s of n%d has %d routes, want %d", role, j, got, want)
					}
					return nil
				})
			}
		}
	}
	w.must(w.Manifests.WriteRoute("edited", fmt.Sprintf(`
vips: [%q, %q]
namespaceSelector: {}
podSelector: {matchExpressions: [{key: app, operator: In, values: [pod-1-1, pod-2-1, pod-3-1, pod-4-1]}]}
destinations: [{cidr: 198.18.0.0/24}, {cidr: "2001:db8:18::/64"}]
`, editedVIP, lab.Twin(editedVIP))))
	awaitRoutes(2)
	for _, do := range meanwhile {
		do()
	}
	w.must(w.Manifests.Remove("EgressRoute", "", "edited"))
	awaitRoutes(1)
}

// upkeeps are the other occasions on which Sallyport sweeps conntrack or removes rules. The seeds take turns.
var upkeeps = []struct {
	name string
	do   func(twins)
}{
	{"the holder's restart", func(tw twins) {
		holder := tw.with.awaitHolder(twinGateways...)
		tw.with.restartGateway(twinFormerNode) // keeps the quorum, and leaves fresh rules behind
		tw.with.must(tw.with.gateway(holder).Stop())
		tw.with.restartGateway(holder)
		tw.with.must(tw.with.gateway(twinFormerNode).Stop())
	}},
	{"the agents' restart", func(tw twins) {
		w := tw.with
		for _, j := range w.ClusterNodes() {
			w.must(w.agent(j).Stop())
			_, err := w.StartAgent(j)
			w.must(err)
		}
		for _, j := range w.ClusterNodes() {
			w.await(w.ready(lab.Agent, j))
		}
	}},
	{"a handover", func(tw twins) {
		for _, f := range families {
			tw.with.await(func() error {
				holders, err := tw.with.Holders(f.vip)
				if err != nil || len(holders) != 1 {
					return errors.Join(err, fmt.Errorf("%s is on the nodes %v", f.vip, holders))
				}
				_, err = tw.with.handOverOf(f.vip, holders[0])
				return err
			})
		}
	}},
	{"the removal of the former gateway's rules", func(tw twins) {
		// The test does the agent's work, to skip the grace period. A running agent could remove the same rules at once.
		tw.with.must(tw.with.agent(twinFormerNode).Stop())
		check := tw.with.leftoverChecks(twinFormerNode)
		tw.with.await(func() error {
			check(leftovers.Grace)
			return tw.with.hasNoGatewayState(twinFormerNode)
		})
		_, err := tw.with.StartAgent(twinFormerNode)
		tw.with.must(err)
		tw.with.await(tw.with.ready(lab.Agent, twinFormerNode))
	}},
}

var (
	// listedAsOurs matches the devices, routes and ip rules that docs/reference/node.md lists.
	listedAsOurs = regexp.MustCompile(`\b(sally0|cnisally-held|proto 83)\b`)
	// linkIndex begins the line of an address.
	linkIndex = regexp.MustCompile(`^\d+: `)
)

// hostsOwn lists a node's addresses, routes and ip rules, without Sallyport's.
func hostsOwn(l *lab.Lab, j int) (own []string, _ error) {
	for _, family := range []string{"-4", "-6"} {
		listing, err := feedHost(l, lab.NodeName(j), "address\nroute show table all\nrule\n", "ip", family, "-oneline", "-batch", "-")
		if err != nil {
			return nil, err
		}
		for line := range strings.Lines(listing) {
			if !listedAsOurs.MatchString(line) {
				own = append(own, family+" "+strings.TrimSpace(linkIndex.ReplaceAllString(line, "")))
			}
		}
	}
	slices.Sort(own)
	return own, nil
}

// sameHosts returns an error if a node's own addresses, routes or ip rules differ between the labs.
func (tw twins) sameHosts() error {
	plain, errPlain := fromNodes(tw.plain, hostsOwn)
	with, errWith := fromNodes(tw.with, hostsOwn)
	errs := []error{errPlain, errWith}
	for _, j := range tw.with.ClusterNodes() {
		if !slices.Equal(plain[j], with[j]) {
			errs = append(errs, fmt.Errorf("n%d has other addresses, routes or ip rules\n%s", j, twinDiff(plain[j], with[j])))
		}
	}
	return errors.Join(errs...)
}

func twinDiff(plain, with []string) string {
	before := lab.HostState{{Title: "without (-) and with (+) Sallyport", Text: strings.Join(plain, "\n")}}
	return before.Diff(lab.HostState{{Text: strings.Join(with, "\n")}})
}

// feedHost runs a command on a host, with a standard input.
func feedHost(l *lab.Lab, host, input string, command ...string) (string, error) {
	ns, err := l.Namespace(host)
	if err != nil {
		return "", err
	}
	return ns.Feed(input, command[0], command[1:]...)
}

func onHost(l *lab.Lab, host string, do func() error) error {
	ns, err := l.Namespace(host)
	if err != nil {
		return err
	}
	return ns.Do(do)
}
