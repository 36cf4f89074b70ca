// Package dataplane handles the CNIs whose pods' packets bypass netfilter. The agent's nftables rules cannot "steer" such
// packets, that is, send them into the tunnel to a VIP. Where possible, this package attaches BPF programs that return the
// packets to netfilter. If that fails on a node with Cilium or with Calico's eBPF data plane, it drops the packets with kernel
// routes of type prohibit, the "blocking routes". It also reports why the node's pods cannot be steered.
package dataplane

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/bpf/cilium"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/prohibit"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/host/apply"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/vip/layer2"
)

// ciliumMarks are the fwmark bits that Cilium may write to any packet.
const ciliumMarks = 0xffff0000 | tunnel.CiliumMagicMask

// Config has the agent's settings of the same names.
type Config struct {
	Node        string
	PodRanges   []netip.Prefix
	Tunnel      tunnel.Config
	BPFDir      string
	SegmentPort uint16
}

// Plane tracks whether one node's CNI bypasses netfilter, and manages the BPF programs or blocking routes that deal with that.
type Plane struct {
	cfg     Config
	Catcher *cilium.Catcher // the BPF programs for Cilium; nil without --bpf-dir

	// An apply is one pass in which the agent updates the kernel: it calls Begin, Catch, Adapt and Apply. Only that pass uses these
	// fields.
	toCatch          *steer.Caught // the packets that the BPF programs must return to netfilter
	bpfLoaded        bool          // the BPF programs are loaded
	noBlockingRoutes bool          // the kernel is known to have no blocking routes
	overlay          overlay
	ownCIDRs         []netip.Prefix // see PodCIDRs
	ownCIDRsRead     time.Time
	nodes            int // how many Nodes the view has

	mu        sync.Mutex
	routes    []cluster.PlannedRoute
	hasCilium bool
	hasCalico bool  // with its eBPF data plane
	ovnShared bool  // OVN-Kubernetes runs in shared gateway mode
	bpfErr    error // why the BPF programs could not be applied
	blocking  bool  // the blocking routes are installed
}

// New returns a Plane. It loads no program yet.
func New(cfg Config, log *slog.Logger) *Plane {
	d := &Plane{cfg: cfg}
	if cfg.BPFDir != "" {
		d.Catcher = cilium.New(cfg.BPFDir, cfg.Tunnel, cfg.SegmentPort, log)
	}
	return d
}

// HasDevice reports whether the host has the interface.
func HasDevice(name string) bool {
	_, err := netlink.LinkByName(name)
	return err == nil
}

// AddPodLinks adds to n the interface of each pod address, as the BPF programs have seen it. With other CNIs a kernel route shows
// that interface, but Cilium has no route for each pod.
//
// It reports whether one of those interfaces is gone. Such an interface is still added, one last time. cluster.OwnerTracker
// concludes from a vanished interface that the pod has lost its address, so it must have seen that interface at least once.
func (d *Plane) AddPodLinks(n cluster.NodeNetwork) (gone bool) {
	if d.Catcher == nil || n.Interfaces == nil || d.Catcher.Load() != nil {
		return false
	}
	for addr, index := range d.Catcher.PodInterfaces() {
		if _, shown := n.LinkOf[addr]; !shown {
			n.LinkOf[addr] = cluster.PodLink{Interface: index, Learned: true}
		}
		if n.Interfaces[index] {
			continue
		}
		if _, err := netlink.LinkByIndex(index); !errors.As(err, &netlink.LinkNotFoundError{}) { // created after n was read
			n.Interfaces[index] = true
		} else if d.Catcher.ForgetPodInterface(addr) == nil {
			gone = true
		}
	}
	return gone
}

// Begin starts an apply. It normally returns policyRoutes, the VIPs' policy routing, unchanged. If Cilium's fwmarks could match
// their ip rules, it returns none.
func (d *Plane) Begin(snap cluster.Snapshot, plan cluster.Plan, policyRoutes []tunnel.PolicyRoute) []tunnel.PolicyRoute {
	d.toCatch, d.bpfLoaded = steer.NewCaught(), d.Catcher != nil && d.Catcher.Load() == nil // Apply reports the error
	d.nodes = len(snap.Nodes)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.routes, d.hasCilium = plan.Routes, HasDevice(tunnel.CiliumHost)
	d.hasCalico = HasDevice(tunnel.CalicoBPF)
	d.ovnShared = slices.ContainsFunc(snap.Nodes, func(n cluster.Node) bool { return n.Name == d.cfg.Node && n.OVNShared })
	if d.marksClash() {
		return nil
	}
	return policyRoutes
}

// MayBeBypassed reports whether the node has a CNI that bypasses netfilter, or is configured for one.
func (d *Plane) MayBeBypassed() bool {
	return d.Catcher != nil || HasDevice(tunnel.CiliumHost) || HasDevice(tunnel.CalicoBPF)
}

// marksClash reports whether Cilium runs, and may write the fwmark bits by which Sallyport selects a VIP.
func (d *Plane) marksClash() bool {
	return d.hasCilium && d.cfg.Tunnel.Marks.SlotBits()&ciliumMarks != 0
}

// MissesDNS reports whether Cilium runs, and the agent cannot learn a hostname's addresses from the pods' DNS responses.
func (d *Plane) MissesDNS() bool {
	return d.marksClash() || (d.hasCilium && !d.bpfLoaded)
}

// Catch records which packets of one address family the BPF programs must return to netfilter, and tells node about the programs.
// hairpin has the connections from this node's pods to a VIP's inbound ports, and r the DNS responses that the agent inspects.
func (d *Plane) Catch(node *steer.Node, hairpin cluster.Hairpin, r steer.Responses) {
	if !d.bpfLoaded {
		return
	}
	node.Inlets = true
	holdsMasqueraded := slices.ContainsFunc(node.Holds, func(h cluster.Hold) bool { return h.IfMasqueraded })
	node.Overlay = holdsMasqueraded && d.overlay.carriesPods(d.nodes)
	d.toCatch.Add(*node, hairpin, r)
}

// Adapt adjusts one address family's finished nftables table for Cilium.
func (d *Plane) Adapt(t *nf.Table, node steer.Node) {
	if d.marksClash() { // the steering rules would drop all pods' packets, so use a table that only fails closed
		*t = node.Fallback()
		t.Name = steer.TableName
	} else if node.Inlets {
		steer.AddInlets(t, d.cfg.Tunnel) // accept the devices by which the BPF programs return packets
	}
}

// NeedsIPv6 reports whether the node needs the IPv6 rules even while no EgressRoute has IPv6. With Cilium, these rules may be all
// that turns conntrack on for IPv6. Without them, conntrack would not know the pods' open connections. The first IPv6 EgressRoute
// would then steer those as new ones, and so break them.
func (d *Plane) NeedsIPv6(snap cluster.Snapshot, pods []cluster.Pod) bool {
	if !d.bpfLoaded {
		return false
	}
	unknownPodRanges := cluster.NewUnknownPodRanges(snap, d.cfg.Node, inet.IPv6, pods, d.cfg.PodRanges)
	return len(unknownPodRanges.Ranges)+len(unknownPodRanges.Known) > 0
}

// Apply updates the BPF programs, after the rules are in place. If such a CNI runs and the programs do not, it installs the blocking
// routes for the traffic of families, the IPv4 and IPv6 tables. It returns an error only if packets can still bypass the rules.
func (d *Plane) Apply(ctx context.Context, routes *vxlan.Applier, pods []cluster.Pod, families apply.Families) error {
	var bpfErr error
	if d.Catcher != nil {
		bpfErr = d.Catcher.Apply(d.toCatch, cluster.OwnersOf(pods))
	}
	mayBypass := d.hasCilium || d.hasCalico
	catches := d.Catcher != nil && bpfErr == nil
	blocking := mayBypass && !catches
	if !blocking {
		families = apply.Families{}
	}
	err := d.setBlockingRoutes(ctx, routes, families)
	d.mu.Lock()
	defer d.mu.Unlock()
	d.bpfErr, d.blocking = bpfErr, blocking && err == nil
	if d.blocking {
		return nil
	}
	return errors.Join(bpfErr, err)
}

// FailsOpen reports whether selected pods use the node's IP even after an apply without an error.
func (d *Plane) FailsOpen() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.ovnShared
}

// linksNeedApply reports whether a change of the network devices needs an apply: such a CNI has come or gone, or a device that was
// set down may have lost the blocking routes.
func (d *Plane) linksNeedApply() bool {
	hasCilium, hasCalico := HasDevice(tunnel.CiliumHost), HasDevice(tunnel.CalicoBPF)
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.blocking || hasCilium != d.hasCilium || hasCalico != d.hasCalico
}

// setBlockingRoutes installs blocking routes for the traffic that the tables in families would steer. If families is empty, it
// removes those routes.
func (d *Plane) setBlockingRoutes(ctx context.Context, routes *vxlan.Applier, families apply.Families) error {
	none := families == apply.Families{}
	if none && d.noBlockingRoutes {
		return nil
	}
	var errs []error
	for family, w := range map[inet.Family]*apply.Wanted{inet.IPv4: families.Four, inet.IPv6: families.Six} {
		var sources, destinations []netip.Prefix
		if w != nil {
			sources, destinations = w.Node.BlockedCIDRs()
		}
		plan, err := prohibit.CiliumBypassPlan(d.cfg.Tunnel, family, sources, destinations)
		if err == nil {
			err = routes.ApplyRoutes(ctx, plan)
		}
		errs = append(errs, err)
	}
	err := errors.Join(errs...)
	d.noBlockingRoutes = none && err == nil
	return err
}

// bypassConsequence says what happens to selected pods' packets that Cilium takes past netfilter. The caller holds mu.
func (d *Plane) bypassConsequence() string {
	if !d.blocking {
		return "selected pods may use the node's IP"
	}
	return "selected pods' traffic that bypasses netfilter is blocked"
}

// SteeringError returns why the node's pods cannot be steered although the rules are in place.
func (d *Plane) SteeringError() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	var causes []string
	if d.ovnShared {
		causes = append(causes, "OVN-Kubernetes is in shared gateway mode and bypasses netfilter, so selected pods use the node's IP: set its routingViaHost to true")
	}
	if d.hasCilium && d.Catcher == nil {
		causes = append(causes, "Cilium (device "+tunnel.CiliumHost+") runs without the agent's BPF programs, so "+d.bypassConsequence()+": give the agent --bpf-dir (Helm: agent.bpfDir=/sys/fs/bpf)")
	}
	if d.bpfErr != nil {
		causes = append(causes, fmt.Sprintf("%s: %v", d.bypassConsequence(), d.bpfErr))
	}
	if d.marksClash() {
		causes = append(causes, fmt.Sprintf("Cilium's fwmarks overlap --mark-mask %#x, so no pod is steered: give all gateways and agents the settings of platforms/cilium.yaml", d.cfg.Tunnel.Marks.Mask))
	}
	if len(causes) == 0 {
		return nil
	}
	return errors.New(strings.Join(causes, "; "))
}

// RouteProblems returns problems if this node's pods cannot be steered. There is one for each route that has pods here. There is
// also one for each exclusive route, which must block its destinations for all other pods.
func (d *Plane) RouteProblems() (problems []cluster.Problem) {
	why := d.SteeringError()
	d.mu.Lock()
	defer d.mu.Unlock()
	kind := cluster.CNIPreventsSteering
	if d.ovnShared {
		kind = cluster.OVNSharedGateway
	}
	for _, r := range d.routes {
		if why == nil || r.Pods == 0 && !r.Exclusive {
			continue
		}
		message := fmt.Sprintf("the agent cannot steer the pods on Node %s: %v", d.cfg.Node, why)
		if (d.blocking || d.marksClash()) && len(r.Hosts) > 0 {
			message += "; until then, an FQDN destination's new addresses use the node's IP wherever eBPF takes the packets past netfilter"
		}
		if d.blocking && r.Exclusive {
			message += "; with eBPF host routing, exclusive is not enforced on that node"
		}
		problems = append(problems, kind.On(cluster.KindRoute.Named(r.Name), message))
	}
	return problems
}

// Run keeps the programs attached, until the context ends. It calls reapply when the devices need an apply.
func (d *Plane) Run(ctx context.Context, h *layer2.Host, reapply func()) error {
	var programs sync.WaitGroup
	defer programs.Wait()
	if d.Catcher != nil {
		programs.Go(func() {
			d.Catcher.Run(ctx, h.Changes(ctx, layer2.Links|layer2.Addresses|layer2.VIPAddresses|layer2.Settings), reapply)
		})
	}
	for range h.Changes(ctx, layer2.Links) {
		if d.linksNeedApply() {
			reapply()
		}
	}
	<-ctx.Done()
	return nil
}
