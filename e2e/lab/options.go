package lab

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"
)

// Masquerade is how the nodes' CNI gives pods the node's address on their way out.
type Masquerade string

// The ways of masquerading that are found in the field.
const (
	MasqueradeNft            Masquerade = "nft"             // a table of its own, priority srcnat
	MasqueradeIptablesNft    Masquerade = "iptables-nft"    // the default
	MasqueradeIptablesLegacy Masquerade = "iptables-legacy" // the xtables of old
	NoMasquerade             Masquerade = "none"            // pods leave with their own address
)

// Options describe a lab. The zero value of every field but Binary is useful.
type Options struct {
	// Prefix of every namespace and folder of the lab, by which a later run finds
	// what an interrupted one left. Packages whose tests run at the same time need
	// different ones. Default "spl".
	Prefix string
	// Nodes from 1 to 9, default 3.
	Nodes int
	// GatewayNodes run a gateway replica; default all.
	GatewayNodes []int
	// Outside are the GatewayNodes that are outside gateways. They have no Node, no agent, no CNI and no route to any pod.
	Outside []int
	// DMZ puts the Outside hosts into the subnet of that name, behind the router. Give them VIPs in that subnet.
	DMZ bool
	// PodsPerNode that exist from the beginning: pod-1-1, pod-1-2, ...; default 2,
	// negative for none.
	PodsPerNode int
	// TwoNetworks gives every node a second interface, eth1 in 10.0.0.0/24, for
	// gossip, tunnel and traffic between pods.
	TwoNetworks bool
	// Routed puts each node into a subnet of its own, and makes the VIPs routed ones, except those in SharedNet.
	// The default is then four nodes, with gateways on the first three.
	Routed bool
	// TwoUplinks connects each node of a routed lab by eth0 and eth1, with ECMP, and puts its address on lo.
	TwoUplinks bool
	// Racks gives each gateway of a routed lab a router of its own, for BGP. See StartRouters.
	Racks bool
	// Cloud makes a routed lab a cloud, and its VIPs cloud VIPs. Lab.Cloud is then the cloud's API.
	Cloud *CloudOptions
	// Wires joins hosts and switch by cables that segment, verify checksums and merge by GRO, and not by veths. The
	// variable LAB_WIRES=1 sets it for every lab.
	Wires bool
	// NICs replace the links of some ports of the switch, such as n1, in a virtual machine.
	NICs map[string]NIC
	// NextHop is the option gateway= of each --vip; default none.
	NextHop netip.Addr
	// SecondRouter lists the VIPs whose gateway= is a second router on the nodes' segment.
	SecondRouter []netip.Addr
	// VIPs that the gateways hold and the partner admits; default 192.0.2.10.
	VIPs []netip.Addr
	// VIPZones are the options zone= of the VIPs, and NodeZones the nodes' labels topology.kubernetes.io/zone.
	VIPZones  map[netip.Addr]string
	NodeZones map[string]string
	// VIPOptions are further options of the VIPs, such as "node=egress=pci,prefer=n4". See Lab.Label.
	VIPOptions map[netip.Addr]string
	// Blocks are the options block= of the VIPs. The router has a route for each to its VIP, or with BlocksOnLink to the link.
	Blocks       map[netip.Addr]netip.Prefix
	BlocksOnLink bool
	// Binary is the sallyport program; needed to start gateways and agents only.
	Binary string
	// Masquerade of the CNI, default MasqueradeIptablesNft.
	Masquerade Masquerade
	// Cilium replaces the bridge CNI with a stand-in for Cilium, and gives the programs its settings; default: the
	// variable LAB_CILIUM.
	Cilium CiliumMode
	// MasqueradeLate leaves the masquerade out until Lab.Masquerade is called, so
	// that it is made after our rules.
	MasqueradeLate bool
	// IPv6First writes the IPv6 addresses of nodes and pods before the IPv4 ones.
	IPv6First bool
	// IPv4Only leaves the IPv6 addresses out of the manifests, for releases that take none.
	IPv4Only bool
	// IPv6Only leaves the IPv4 ones out, and gives the programs IPv6 addresses.
	IPv6Only bool
	// BareNodes leaves the nodes without a network for pods, which a CNI then makes:
	// no bridge, no masquerade, no routes to the other nodes' pods.
	BareNodes bool
	// Everyday gives the nodes what ordinary clusters have and is in Sallyport's way: a FORWARD policy of DROP, a
	// PartnerService, and pods with a smaller MTU than the tunnel's.
	Everyday bool
	// RPFilter of the nodes' interfaces, as net.ipv4.conf.*.rp_filter; default 2,
	// loose, which is what systemd sets. -1 turns it off.
	RPFilter int
	// GossipPort that CutGossip drops, default 7964.
	GossipPort int
	// Retries are the agents' --syn-retry and --request-retry; the lab's process is then in a
	// control group of the lab's.
	Retries []string
	// Starvable starts the gateways so that Lab.Starve affects them. Do not combine it with Retries, which uses the same cgroup.
	Starvable bool
	// Spread is the gateways' --spread-delay. By default they do not spread, so that a VIP stays where a test has put it.
	Spread time.Duration
	// GatewayArgs and AgentArgs are further flags for the programs.
	GatewayArgs, AgentArgs []string
	// ExposeHTTP makes the programs answer on every address, to whoever has the token of Lab.TokenFile.
	ExposeHTTP bool
	// Env is added to the programs' environment, as "NAME=value".
	Env []string
	// Dir for manifests, logs and state; default a folder of the prefix's name
	// among the temporary files. It is removed with the lab.
	Dir string
	// Log of what the lab does; default none.
	Log *slog.Logger
	// FairCPU starts each program in its own session, which the kernel schedules as a group (autogroup), as it does a pod.
	// Otherwise one gateway's garbage collection at nice -20 starves the ordinary threads on all other nodes.
	FairCPU bool
}

const mostNodes = 9

var prefixForm = regexp.MustCompile(`^[a-z][a-z0-9]{1,7}$`)

func (o Options) withDefaults() Options {
	if o.Prefix == "" {
		o.Prefix = "spl"
	}
	o.Routed = o.Routed || o.Racks || o.TwoUplinks || o.Cloud != nil
	if o.Routed && o.Nodes == 0 {
		o.Nodes = 4
		if o.GatewayNodes == nil {
			o.GatewayNodes = []int{1, 2, 3}
		}
	}
	if o.Nodes == 0 {
		o.Nodes = 3
	}
	if o.GatewayNodes == nil {
		for j := 1; j <= o.Nodes; j++ {
			o.GatewayNodes = append(o.GatewayNodes, j)
		}
	}
	if o.PodsPerNode == 0 {
		o.PodsPerNode = 2
	}
	if o.VIPs == nil {
		o.VIPs = []netip.Addr{netip.MustParseAddr("192.0.2.10")}
	}
	if o.Masquerade == "" {
		o.Masquerade = MasqueradeIptablesNft
	}
	o.Wires = o.Wires || os.Getenv("LAB_WIRES") == "1"
	o.Cilium = o.ciliumMode()
	if o.RPFilter == 0 {
		o.RPFilter = 2
	}
	if o.GossipPort == 0 {
		o.GossipPort = 7964
	}
	if o.Dir == "" {
		o.Dir = filepath.Join(os.TempDir(), "sallyport-lab-"+o.Prefix)
	}
	if o.Log == nil {
		o.Log = slog.New(slog.DiscardHandler)
	}
	return o
}

// Validate joins everything that is wrong with the options.
func (o Options) Validate() error {
	o = o.withDefaults()
	errs := []error{o.Cilium.validate()}
	if !prefixForm.MatchString(o.Prefix) {
		errs = append(errs, fmt.Errorf("prefix %q: give 2 to 8 lower-case letters and digits, a letter first", o.Prefix))
	}
	if o.Nodes < 1 || o.Nodes > mostNodes {
		errs = append(errs, fmt.Errorf("%d nodes: give 1 to 9", o.Nodes))
	}
	if o.PodsPerNode > 200 {
		errs = append(errs, fmt.Errorf("%d pods on a node: give at most 200", o.PodsPerNode))
	}
	for _, j := range o.GatewayNodes {
		if j < 1 || j > o.Nodes {
			errs = append(errs, fmt.Errorf("gateway on node %d: there are nodes 1 to %d", j, o.Nodes))
		}
	}
	for _, j := range o.Outside {
		if !slices.Contains(o.GatewayNodes, j) {
			errs = append(errs, fmt.Errorf("outside gateway %d: give some of the gateways %v", j, o.GatewayNodes))
		}
	}
	for _, v := range o.VIPs {
		in, bytes := inBoth(outsideNet, v) || (o.DMZ && inBoth(DMZ, v)) || o.Routed && (inBoth(spareVIPNet, v) || Covers[1].Contains(v) || inBoth(SharedNet, v)), v.AsSlice()
		if last := bytes[len(bytes)-1]; !in && !isTenantVIP(v) || last < 10 || last > 250 {
			errs = append(errs, fmt.Errorf("VIP %s: give one of 192.0.2.10 to 192.0.2.250, or a twin of one", v))
		}
	}
	if o.DMZ && (o.Routed || o.TwoNetworks) {
		errs = append(errs, errors.New("a lab with a DMZ is not routed, and has no second network"))
	}
	if o.Routed && o.TwoNetworks {
		errs = append(errs, errors.New("a routed lab has no second network: choose one of the two"))
	}
	if o.Cloud != nil && (o.TwoUplinks || len(o.GatewayNodes) == 0 || slices.ContainsFunc(o.VIPs, func(v netip.Addr) bool { return inBoth(SharedNet, v) })) {
		errs = append(errs, errors.New("a cloud needs a gateway, and has neither two uplinks nor VIPs that move by ARP"))
	}
	if (len(o.SecondRouter) > 0 || o.hasTenantNet()) && (o.Routed || o.NextHop.IsValid()) {
		errs = append(errs, errors.New("a second router or a tenant's network needs VIPs that move by ARP, and no other next hop"))
	}
	if o.Racks && (o.TwoUplinks || o.Cloud != nil) {
		errs = append(errs, errors.New("a lab with racks has one uplink for each node, and is no cloud"))
	}
	ways := []Masquerade{MasqueradeNft, MasqueradeIptablesNft, MasqueradeIptablesLegacy, NoMasquerade}
	if !slices.Contains(ways, o.Masquerade) {
		errs = append(errs, fmt.Errorf("masquerade %q: give one of %q", o.Masquerade, ways))
	}
	return errors.Join(errs...)
}
