package chaos

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// Network is how the VIPs reach their holders.
type Network string

// The networks.
const (
	ARP         Network = "ARP"
	TwoNetworks Network = "two networks"
	Routed      Network = "routed"
	RoutedCloud Network = "cloud that routes"
	NATCloud    Network = "cloud with NAT"
)

var networks = []Network{ARP, TwoNetworks, Routed, RoutedCloud, NATCloud}

// Site is the configuration of a run with lasting faults, or of a healthy run. It has three gateways, a worker and three VIPs in each family.
type Site struct {
	Network                                   Network
	DualStack, FQDNs, Callbacks, Voter, Zones bool
	// Retimed makes each good rollout change the timing.
	Retimed bool
	// Blocks gives the first VIP a block, with a static route. A cloud VIP cannot have one.
	Blocks bool
	// Limits gives the first pinned route limits that it never reaches, and adds the pod capped.
	Limits bool

	// Groups adds the gateways of pairNodes, and gives them the odd VIPs, or with EvenPair the even ones. It needs ARP.
	Groups, EvenPair bool

	// Only a healthy run draws the following.

	// Prefers gives each group a preferred node.
	Prefers bool
	// OnLink puts the block into the nodes' subnet, without a route.
	OnLink bool
	// FairShares adds the pod tenant in a second namespace, without which no share applies.
	FairShares bool

	// TenantNet adds lab.TenantVIP and its pinned pod. No seed draws it.
	TenantNet bool
}

// The nodes of a site.
const (
	voterNode  = 3
	workerNode = 4
)

var (
	gatewayNodes = []int{1, 2, 3}
	pairNodes    = []int{5, 6}
	siteVIPs     = pingPool[:3]
	onLinkBlock  = netip.MustParsePrefix("192.0.2.128/27")
)

const (
	callbackPort = 443
	tenant       = "tenant"
)

// SiteOf draws a site. Five seeds in a row have all networks. Draw a new option last, so that each seed keeps the others.
func SiteOf(seed uint64) Site {
	r := rand.New(rand.NewPCG(seed, 2))
	oneIn := func(n int) bool { return r.IntN(n) == 0 }
	s := Site{
		Network:   networks[seed%uint64(len(networks))],
		DualStack: oneIn(2), FQDNs: oneIn(2), Callbacks: oneIn(2), Voter: oneIn(4), Zones: oneIn(4),
	}
	oneIn(2) // unused: the seeds in CI keep their sites
	s.Retimed = oneIn(2)
	s.Blocks = !s.isCloud() && !oneIn(3)
	s.Limits = oneIn(2)
	return s
}

// Site returns the site of a lasting run.
func (p Plan) Site() Site {
	s := SiteOf(p.Seed)
	if p.Groups {
		s.Network = networks[p.Seed%2]
		s.Groups, s.EvenPair = true, p.evenPair()
	}
	return s
}

func (s Site) String() string {
	text := string(s.Network)
	names := []string{"dual-stack", "FQDNs", "callbacks", "a voter", "zones", "changes of the timing", "blocks", "limits", "on-link", "fair shares", "groups", "preferred nodes"}
	for i, has := range []bool{s.DualStack, s.FQDNs, s.Callbacks, s.Voter, s.Zones, s.Retimed, s.Blocks, s.Limits, s.OnLink, s.FairShares, s.Groups, s.Prefers} {
		if has {
			text += ", " + names[i]
		}
	}
	return text
}

func (s Site) usesARP() bool { return s.Network == ARP || s.Network == TwoNetworks }

func (s Site) isCloud() bool { return s.Network == RoutedCloud || s.Network == NATCloud }

// vips returns the IPv4 VIPs.
func (s Site) vips() []netip.Addr {
	vips := slices.Clone(siteVIPs)
	if s.TenantNet {
		vips = append(vips, lab.TenantVIP)
	}
	return vips
}

func (s Site) gateways() []int {
	if s.Groups {
		return slices.Concat(gatewayNodes, pairNodes)
	}
	return slices.Clone(gatewayNodes)
}

// preferred returns the node that the VIP's prefer= names.
func (s Site) preferred(vip netip.Addr) int {
	return map[group]int{trio: 1, pair: pairNodes[1]}[groupOfVIP(vip, s.EvenPair)]
}

// holders returns the nodes that may hold a VIP.
func (s Site) holders() []int {
	return slices.DeleteFunc(s.gateways(), func(j int) bool { return s.Voter && j == voterNode })
}

// inFamilies returns the IPv4 addresses, followed by their IPv6 twins on a dual-stack site.
func (s Site) inFamilies(four ...netip.Addr) []netip.Addr {
	all := slices.Clone(four)
	for _, a := range four {
		if s.DualStack {
			all = append(all, lab.Twin(a))
		}
	}
	return all
}

// nameserver is on the worker, which every fault leaves reachable.
func (s Site) nameserver(o lab.Options) netip.AddrPort {
	return netip.AddrPortFrom((&lab.Lab{Options: o}).NodeIP(workerNode), 53)
}

func (s Site) labOptions(o lab.Options) lab.Options {
	o.GatewayNodes = s.gateways()
	o.Nodes = max(workerNode, slices.Max(o.GatewayNodes))
	o.VIPs = s.inFamilies(s.vips()...)
	if s.Groups {
		o.VIPOptions = groupOptions(o.VIPs, s.EvenPair)
	}
	for vip := range o.VIPOptions {
		if s.Prefers {
			o.VIPOptions[vip] += ",prefer=" + lab.NodeName(s.preferred(vip))
		}
	}
	o.Spread = spreadDelay
	o.TwoNetworks = s.Network == TwoNetworks
	o.Routed = !s.usesARP()
	if s.isCloud() {
		o.Cloud = &lab.CloudOptions{NAT: s.Network == NATCloud, Delay: time.Second}
	}
	if s.Blocks {
		o.Blocks = lab.BlocksOf(s.inFamilies(siteVIPs[0])...)
	}
	if s.OnLink {
		o.Blocks[siteVIPs[0]] = onLinkBlock
		if s.DualStack {
			o.Blocks[lab.Twin(siteVIPs[0])] = lab.TwinRange(onLinkBlock)
		}
	}
	o.ExposeHTTP = true // doctor and trace run on the worker
	if s.Voter {
		o.GatewayArgs = append(o.GatewayArgs, "--vote-only", lab.NodeName(voterNode))
	}
	if s.Zones {
		o.NodeZones = map[string]string{"n1": "a", "n2": "b", "n3": "c", "n4": "a"}
		o.VIPZones = map[netip.Addr]string{}
		for i, vip := range o.VIPs {
			o.VIPZones[vip] = o.NodeZones[lab.NodeName(1+i%len(s.vips())%len(gatewayNodes))]
		}
	}
	o.Env = append(o.Env, "SALLYPORT_NAMES_SERVER="+s.nameserver(o).String())
	return o
}

// pinned is the worker's pod that uses only the VIP with this index, and its route. So every VIP has traffic, whatever
// the pool is.
func pinned(vip int) string { return fmt.Sprint("pinned-", vip) }

// egressIPs returns the IPv4 source address of each pinned pod.
func (s Site) egressIPs() []netip.Addr {
	addrs := s.vips()
	if s.OnLink {
		addrs[0] = lab.Nth(onLinkBlock, 12)
	} else if s.Blocks {
		addrs[0] = blockAddr
	}
	return addrs
}

// endpoints are the worker's pods behind the Service.
var endpoints = []string{"endpoint-1", "endpoint-2"}

// populate creates the site's pods, routes and servers.
func (s Site) populate(l *lab.Lab) error {
	_, err := l.AddPod(lab.PodSpec{Name: gapped, Node: workerNode, Annotations: map[string]string{lab.RoutesAnnotation: gapped}})
	errs := []error{err, writeGappedRoute(l), s.writePool(l, siteVIPs)}
	for _, j := range l.ClusterNodes() {
		errs = append(errs, l.Annotate(selected(j), "pool"))
	}
	for i, addr := range s.egressIPs() {
		route := s.route([]netip.Addr{addr})
		if s.Limits && i == 0 {
			route["limits"] = spec{"bandwidth": "100M", "connectionsPerPod": 1000}
		}
		errs = append(errs, addRoutedPod(l, pinned(i), route))
	}
	if s.Limits {
		route := s.route(s.egressIPs()[:1])
		route["limits"] = spec{"connectionsPerPod": cappedAt}
		errs = append(errs, addRoutedPod(l, capped, route))
	}
	if s.FairShares {
		errs = append(errs, l.Manifests.WriteNamespace(tenant, nil, nil))
		_, err := l.AddPod(lab.PodSpec{Name: tenant, Namespace: tenant, Node: workerNode, Annotations: map[string]string{lab.RoutesAnnotation: "pool"}})
		errs = append(errs, err)
	}
	if !s.Callbacks {
		return errors.Join(errs...)
	}
	for _, name := range endpoints {
		_, err := l.AddPod(lab.PodSpec{Name: name, Node: workerNode})
		if err == nil {
			_, err = l.Serve(name)
		}
		errs = append(errs, err)
	}
	return errors.Join(append(errs, s.writeService(l, endpoints[:1]))...)
}

// addRoutedPod adds a pod to the worker, with a route of the same name.
func addRoutedPod(l *lab.Lab, name string, route spec) error {
	_, err := l.AddPod(lab.PodSpec{Name: name, Node: workerNode, Annotations: map[string]string{lab.RoutesAnnotation: name}})
	return errors.Join(err, writeRoute(l, name, route))
}

type spec = map[string]any

func writeRoute(l *lab.Lab, name string, s spec) error {
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return l.Manifests.WriteRoute(name, string(text))
}

func (s Site) route(vips []netip.Addr) spec {
	var destinations []spec
	for _, a := range s.inFamilies(lab.PartnerAddr) {
		destinations = append(destinations, spec{"cidr": netip.PrefixFrom(a, a.BitLen())})
	}
	return spec{"vips": s.inFamilies(vips...), "namespaceSelector": spec{}, "destinations": destinations}
}

// writePool writes the route of each node's selected pod.
func (s Site) writePool(l *lab.Lab, vips []netip.Addr) error {
	route := s.route(vips)
	if s.FQDNs {
		route["destinations"] = append(route["destinations"].([]spec), spec{"host": "*.pay.example"})
	}
	if s.Callbacks {
		var from []netip.Prefix
		for _, cidr := range []netip.Prefix{netip.PrefixFrom(lab.PartnerAddr, 32), lab.PodCIDR(workerNode)} {
			if from = append(from, cidr); s.DualStack {
				from = append(from, lab.TwinRange(cidr))
			}
		}
		route["callbacks"] = []spec{{"from": from, "ports": []spec{{"port": callbackPort}}}}
	}
	return writeRoute(l, "pool", route)
}

func (s Site) writeService(l *lab.Lab, pods []string) error {
	var addrs []netip.Addr
	for _, name := range pods {
		pod, err := l.Pod(name)
		if err != nil {
			return err
		}
		addrs = append(addrs, pod.Addr)
	}
	return l.Manifests.WriteService("hooks", "pool", s.inFamilies(addrs...), lab.Called{Name: "ask", Protocol: "TCP", Port: callbackPort, Target: lab.TCPPort})
}
