package routed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/datapath/tunnel/vxlan"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/election/gossip"
	"github.com/sallyport/sallyport/gateway/arp"
	"github.com/sallyport/sallyport/gateway/holder"
	"github.com/sallyport/sallyport/host/task"
	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/internal/uplink"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/relay"
	"github.com/sallyport/sallyport/vip/segment"
)

// Config of an Announcer.
type Config struct {
	NodeName string
	NodeIP   netip.Addr
	// VIPs are all routed VIPs: those that move by BGP, and the cloud VIPs, which move by a cloud's API. They include the VIPs
	// that this gateway cannot hold, because it still relays their packets.
	VIPs       []vip.VIP
	Tunnel     tunnel.Config
	Routes     *vxlan.Applier
	Port       uint16 // the UDP port of the segment, the VXLAN network between the gateways
	HealthPort uint16 // a TCP port at each VIP at which only the holder answers; 0: none
	// SendsCopies is true if the cloud accepts packets from a cloud VIP at one gateway only. After a failover, that is still the
	// old holder until the cloud has moved the VIP. Meanwhile the new holder sends copies of its outgoing packets to the other
	// gateways, which forward them to the partners.
	SendsCopies bool
	Members     func() []gossip.Member
}

// Announcer implements holder.Announcer for routed VIPs, whose packets the network may deliver to any gateway. It maintains the
// segment, the VXLAN network between the gateways, and the relay rules that pass those packets over it to the holder.
type Announcer struct {
	*arp.LocalAnnouncer // provides Claim and Release
	cfg                 Config
	env                 holder.Env
	relay               *relay.RoutedRelay
	loop                *reconcile.Loop
	health              map[netip.Addr]*reconcile.Loop // keep each VIP's health port open; empty without a health port
	mayCopy             func(vip netip.Addr) bool      // see SendCopiesIf

	// Only syncSegment uses these.
	segment *segment.Segment
	hello   *segment.Hello // frames that test the segment between the gateways
	members members
	exits   map[netip.Addr]*relay.Exit // by cloud VIP: the interface and router by which its packets leave

	mu             sync.Mutex
	nodes          []cluster.Node
	underlays      []string               // the interfaces that carry the segment's packets
	nodesKnown     bool                   // SetNodes has set nodes at least once
	relayInstalled bool                   // the relay rules have been applied at least once
	failure        string                 // the error of the last syncSegment, or ""
	uplinkFaults   map[netip.Addr]string  // by VIP: why its packets cannot leave this host, or ""
	silentGateways []string               // gateways that are alive, but not heard on the segment
	detours        map[netip.Addr]*detour // by held VIP: tracks the packets that other gateways have relayed here
}

// New returns an Announcer. It changes nothing in the kernel.
func New(env holder.Env, cfg Config) (a *Announcer, err error) {
	a = &Announcer{cfg: cfg, env: env, exits: map[netip.Addr]*relay.Exit{}, detours: map[netip.Addr]*detour{}}
	a.loop = reconcile.New("segment", env.Log, func(context.Context) error {
		defer time.Sleep(syncPause)
		return a.syncSegment()
	})
	a.loop.Debounce = 0
	a.loop.Resync = syncEvery
	a.loop.Failure = "cannot set up the gateways' segment, will retry"
	if a.relay, err = relay.NewRoutedRelay(env.Host); err != nil {
		return nil, err
	}
	a.LocalAnnouncer = arp.NewLocalAnnouncer(env, a.relay)
	if len(cfg.VIPs) == 0 {
		return a, nil
	}
	a.health = map[netip.Addr]*reconcile.Loop{}
	for _, v := range env.VIPs {
		if cfg.HealthPort != 0 {
			a.health[v.Addr] = a.newHealthLoop(v)
		}
	}
	env.Host.SetLease(env.Lease)
	env.Fence.OnRenewal(a.relay.SetLeaseEnd)
	if a.segment, err = segment.Open(segment.Config{Program: segment.Gateway, Local: cfg.NodeIP, Port: cfg.Port, VNI: cfg.Tunnel.VNI, VIPs: cfg.VIPs, Routes: cfg.Routes}); err != nil {
		return nil, err
	}
	a.hello, err = segment.OpenHello()
	return a, err
}

// Start implements holder.Announcer. A failure to set up the segment is not returned: Unfit reports it, which keeps this gateway
// from holding routed VIPs. Without routed VIPs, Start removes what an earlier run has left.
func (a *Announcer) Start(context.Context) error {
	if a.segment == nil {
		return errors.Join(a.relay.Remove(), segment.Remove(segment.Gateway))
	}
	a.members = newMembers(a.cfg, a.segment.PreviousMembers(), time.Now())
	priority.Ordinary(func() { _ = a.syncSegment() }) // the loop logs a failure that lasts
	return nil
}

// Run implements holder.Announcer.
func (a *Announcer) Run(ctx context.Context) error {
	defer a.relay.Stop()
	if a.segment == nil {
		return nil
	}
	defer a.segment.Close()
	defer a.hello.Close()
	return task.RunTasks(ctx, []task.Task{
		{Name: "station", Priority: priority.Urgent, Run: a.LocalAnnouncer.Run},
		{Name: "health port", Priority: priority.Ordinary, Run: a.serveHealth},
		{
			Name: "segment watch", Priority: priority.Ordinary,
			Run: func(ctx context.Context) error { return a.segment.Watch(ctx, a.env.Host, a.env.Log, a.Wake) },
		},
		{
			Name: "relay watch", Priority: priority.Ordinary,
			Run: func(ctx context.Context) error { return a.relay.Watch(ctx, a.env.Log, a.Wake) },
		},
		{Name: "segment", Priority: priority.Ordinary, Run: a.loop.Run},
		{
			Name: "holders", Priority: priority.Urgent,
			Run: task.Infallible(func(ctx context.Context) { a.loop.KickOn(ctx, a.env.Election.Changed) }),
		},
	})
}

// SendCopiesIf sets a condition for Config.SendsCopies: this gateway sends the holder's copies of a cloud VIP's packets on to the
// partners only while may returns true for that VIP. If Config.SendsCopies is true, call SendCopiesIf before Start.
func (a *Announcer) SendCopiesIf(may func(vip netip.Addr) bool) { a.mayCopy = may }

// SetNodes records the cluster's nodes, and wakes the loop if their names or addresses have changed.
func (a *Announcer) SetNodes(nodes []cluster.Node) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.nodesKnown = true
	sameNode := func(a, b cluster.Node) bool { return a.Name == b.Name && slices.Equal(a.Addrs, b.Addrs) }
	if !slices.EqualFunc(nodes, a.nodes, sameNode) {
		a.nodes = nodes
		a.Wake()
	}
}

// Stuck returns an error while the segment's loop is stuck.
func (a *Announcer) Stuck() error { return a.loop.Stuck() }

// Wake has the segment brought up to date now.
func (a *Announcer) Wake() { a.loop.Kick() }

const (
	syncEvery = time.Second
	// syncPause is the least time between two runs of syncSegment. Every pod that starts changes a link, which wakes the loop.
	syncPause = 20 * time.Millisecond
)

// syncSegment brings the segment's device and the relay rules up to date. For the status, it also counts the packets that were
// relayed here, finds the gateways that are not heard on the segment, and checks each VIP's uplink.
func (a *Announcer) syncSegment() error {
	now := time.Now()
	a.mu.Lock()
	snap, nodesKnown := cluster.Snapshot{Nodes: a.nodes}, a.nodesKnown
	a.mu.Unlock()
	members, nodes := a.members.refresh(snap, nodesKnown, now) // the other hosts on the segment, and the nodes' MACs
	device, err := a.segment.Apply(members)
	installed, alone := false, len(members.Gateways) == 0
	if device.Index != 0 { // the device exists, even if Apply has failed in part
		relayErr := a.relay.Apply(a.layout(device, nodes, alone))
		installed, err = relayErr == nil, errors.Join(err, relayErr)
	}
	// Test the segment with a hello frame to the other gateways. If there are none, the device has no forwarding entry for that
	// frame, and would flood it to every node.
	if installed && !alone {
		heard, helloErr := a.hello.Exchange(device)
		a.members.recordHeard(heard, now)
		err = errors.Join(err, helloErr)
	}
	if installed {
		err = errors.Join(err, a.resolveHolders(device), a.countDetours(now))
	}
	// defaults has the interfaces of each family's default route.
	defaults := map[inet.Family][]string{inet.IPv4: defaultUplinks(inet.IPv4), inet.IPv6: defaultUplinks(inet.IPv6)}
	uplinkFaults := map[netip.Addr]string{}
	for _, v := range a.env.VIPs {
		uplinkFaults[v.Addr] = a.uplinkFault(v, defaults[inet.FamilyOf(v.Addr)])
	}
	failure := ""
	if err != nil {
		failure = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	a.mu.Lock()
	a.underlays = device.Underlays
	a.relayInstalled = a.relayInstalled || installed
	a.failure = failure
	a.uplinkFaults = uplinkFaults
	a.silentGateways = a.members.silent(now)
	a.mu.Unlock()
	a.env.Changed() // makes the election call Unfit again
	return err
}

// layout returns the inputs of the relay rules. alone is true if the segment has no other gateway.
func (a *Announcer) layout(d segment.Device, nodes nodeMACs, alone bool) relay.Layout {
	l := relay.Layout{
		Device: vip.SegmentOf(a.cfg.VIPs), SegmentIndex: d.Index,
		Underlays: d.Underlays, Headerless: d.Headerless, HealthPort: a.cfg.HealthPort,
		MAC: segment.MACOf(a.cfg.NodeIP), AllGateways: segment.AllGateways,
		Nodes: nodes, NoOtherGateway: alone, TunnelPort: a.cfg.Tunnel.Port,
	}
	for _, v := range a.cfg.VIPs {
		if v.AnchorRanges != nil && !v.Anchor.IsValid() {
			// The cloud maps this VIP to a private address of the host (its anchor), and this host has none.
			continue
		}
		routed := relay.Routed{VIP: v}
		if v.Cloud && a.cfg.SendsCopies && a.mayCopy(v.Addr) {
			a.findExit(v)
			routed.Exit = a.exits[v.Addr]
		}
		l.VIPs = append(l.VIPs, routed)
	}
	return l
}

// findExit records the interface and router by which a cloud VIP's packets leave this host. It keeps the former ones while the
// host has no default route.
func (a *Announcer) findExit(v vip.VIP) {
	hop, iface, found := uplink.Default(&netlink.Handle{}, inet.FamilyOf(v.Addr), v.Uplink)
	if v.Gateway.IsValid() {
		hop.Router = v.Gateway
	}
	if found && hop.Router.IsValid() {
		a.exits[v.Addr] = &relay.Exit{Interface: iface, Index: hop.Index, Router: hop.Router}
	}
}

// resolveHolders has the kernel resolve, on the segment, each VIP that another gateway holds. The relay needs that neighbour
// entry to forward packets to the holder.
func (a *Announcer) resolveHolders(d segment.Device) (err error) {
	for _, v := range a.cfg.VIPs {
		if s := a.env.Election.State(v.Addr); s.Holder != "" && s.Role != election.Holder {
			err = errors.Join(err, a.segment.Resolve(d, v.Addr))
		}
	}
	return err
}

// defaultUplinks returns the interfaces of the default route that the kernel uses now.
func defaultUplinks(family inet.Family) (names []string) {
	for _, hop := range uplink.Hops(uplink.DefaultRouteProbe(family), 0) {
		if link, err := netlink.LinkByIndex(hop.Index); err == nil {
			names = append(names, link.Attrs().Name)
		}
	}
	return names
}

// uplinkFault returns why packets of the VIP cannot leave this host, or "". uplinks are the interfaces of the default route of
// the VIP's family. An interface that merely carries the segment does not count, because it may lead only to the other gateways.
func (a *Announcer) uplinkFault(v vip.VIP, uplinks []string) string {
	if v.Cloud && a.cfg.SendsCopies && a.exits[v.Addr] == nil {
		return "this host has no default route for the VIP's uplink: add one, or name the router with gateway= in --vip"
	}
	switch {
	case v.DefaultUplink && !uplink.HasDefault(&netlink.Handle{}, inet.FamilyOf(v.Addr), v.Uplink):
		// v.Uplink was chosen for its default route, and has lost that route.
		uplinks = nil
	case v.Uplink != "":
		uplinks = []string{v.Uplink}
	}
	if len(uplinks) == 0 {
		return fmt.Sprintf("this host has no default route for the VIP: add one, or name the uplink as in --vip %s@eth0,routed", v.Addr)
	}
	var faults []string
	for _, name := range uplinks {
		fault := a.env.Host.DownReason(name)
		if fault == "" {
			return ""
		}
		faults = append(faults, name+": "+fault)
	}
	return strings.Join(slices.Compact(faults), "; ")
}

// Unfit implements holder.Announcer. It returns why this gateway cannot hold the VIP, or "". Once the relay is installed, a
// failure to update it is reported in the status, but leaves the gateway eligible.
func (a *Announcer) Unfit(v vip.VIP) string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.relayInstalled {
		return "the gateways' segment is not set up: " + a.failure
	}
	return cmp.Or(a.uplinkFaults[v.Addr], a.healthFault(v))
}

// Relay implements holder.Announcer. It does nothing, because the relay rules are installed all the time, not only in a
// handover.
func (a *Announcer) Relay(context.Context, vip.VIP) (done func(), err error) { return func() {}, nil }

// Drain implements holder.Announcer. It does not wait, because the relay rules stay in the kernel when this process ends.
func (a *Announcer) Drain(context.Context) {}

// Settle is told whether the cloud delivers a cloud VIP to this host yet. While settled is false, the VIP's outgoing packets are
// copied to the other gateways (see Config.SendsCopies). The VIP then cannot use the fast path, which makes no copies.
func (a *Announcer) Settle(v vip.VIP, settled bool) error {
	return errors.Join(a.env.Fence.AllowBypass(v.Addrs(), settled), a.relay.SetSettled(v.Source(), settled))
}

// Counts returns how many packets of each VIP have been relayed.
func (a *Announcer) Counts() (map[netip.Addr]relay.Counts, error) { return a.relay.Counts() }

// Pending returns what the kernel lacks: in the nftables tables of the relay and the segment, and on the segment's device.
func (a *Announcer) Pending() (tables []netfilter.Pending, device []string) {
	if a.segment == nil {
		return nil, nil
	}
	tables, device = a.segment.Pending()
	return append(tables, a.relay.Pending()...), device
}
