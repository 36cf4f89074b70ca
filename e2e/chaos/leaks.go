package chaos

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/witness"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// The routes of a run of leaks have the same destinations, and a VIP each.
const (
	byLabel      = "shop"
	byAnnotation = "bank"
)

var (
	// lifeNodes have the pods. The first is also a gateway's node.
	lifeNodes  = []int{1, workerNode}
	vipOfRoute = map[string]netip.Addr{byLabel: siteVIPs[0], byAnnotation: siteVIPs[1]}

	lifeDNS = netip.MustParseAddr("192.0.2.53")
	// lifeAddrs are the partner's. A cidr has the first, pinnedHost the second and addedHost the third.
	// movingHost and the names under the wildcard get the others in turn.
	lifeAddrs = []netip.Addr{
		lab.PublicAddr, netip.MustParseAddr("203.0.113.20"), netip.MustParseAddr("203.0.113.21"),
		netip.MustParseAddr("203.0.113.22"), netip.MustParseAddr("203.0.113.23"), netip.MustParseAddr("203.0.113.24"),
	}
)

const (
	pinnedHost = "pinned.partner.example" // pods have its address from hostAliases
	movingHost = "api.partner.example"
	addedHost  = "added.partner.example" // pods call it before the routes have it
	// addedGrace is the manual's 20 seconds for older connections, and time to deliver the edit and to search.
	addedGrace = 30 * time.Second
)

type leaksRun struct {
	*run
	Life
	zone    *lab.Zone
	witness *witness.W
	server  server

	labelled string // the name of the route byLabel
	moves    int    // new addresses of hostnames
	made     int    // pods
	pods     []*lifePod
	clients  sync.WaitGroup
	asked    sync.Map // the calls that must get an answer, and wait for it

	mu          sync.Mutex
	byPort      map[uint16]*lifePod
	looksUp     string    // the name that pods resolve besides addedHost
	added       time.Time // since when the grace of addedHost runs; zero while the routes lack it
	strays      map[stray]*strayPackets
	older       map[netip.AddrPort]bool // the sources of the connections that are older than addedHost
	olderResets int
	losses      []error
	packets     int
	forgeries   int
}

// runLeaks lives through the seed's events, and returns the first violation.
func runLeaks(ctx context.Context, o Options) (err error) {
	r := &leaksRun{
		Life: LifeOf(o.Seed, cmp.Or(o.Last, UsualEvents)), zone: lab.NewZone(), labelled: byLabel, looksUp: movingHost,
		byPort: map[uint16]*lifePod{}, strays: map[stray]*strayPackets{}, older: map[netip.AddrPort]bool{},
	}
	if r.witness, err = witness.Start(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.witness.Stop()) }()
	began := time.Now()
	l, err := lab.Up(r.labOptions(o.Lab))
	if err != nil {
		return err
	}
	r.run = &run{Options: o, world: &world{Lab: l}, began: began}
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		r.clients.Wait()
		r.zone.Close()
		err = errors.Join(err, l.Close())
	}()
	stopCapture, err := l.WatchPartner(r.arrived)
	if err != nil {
		return err
	}
	defer stopCapture()
	r.say("seed %d: %s", o.Seed, r.Life)
	if err := r.settleAfter(ctx, r.install(ctx)); err != nil {
		return r.report(theStart, err)
	}
	for _, e := range r.Events {
		r.say("%s", e)
		if err := r.settleAfter(ctx, r.happen(ctx, e)); err != nil {
			return r.report(e, err)
		}
	}
	reconcile.Pause(ctx, time.Until(r.graceEnds().Add(time.Second)))
	err = r.settleAfter(ctx, nil)
	stopCapture()
	if err := cmp.Or(err, r.judge()); err != nil {
		return r.report(&Chore{Name: "the end"}, err)
	}
	r.say("none of %d packets of %d pods has leaked; nodes have reset %d ended connections (seed %d)", r.packets, r.made, r.olderResets, o.Seed)
	r.say("none of %d forged packets has got a VIP", r.forgeries)
	return nil
}

func (r *leaksRun) labOptions(o lab.Options) lab.Options {
	o.Nodes, o.GatewayNodes, o.PodsPerNode = workerNode, gatewayNodes, -1
	for _, family := range r.families(r.DualVIPs) {
		o.VIPs = append(o.VIPs, family.of(vipOfRoute[byLabel]), family.of(vipOfRoute[byAnnotation]))
	}
	o.IPv4Only, o.IPv6Only, o.IPv6First = r.Base == 4, r.Base == 6, r.Base == 6
	o.Masquerade = lab.MasqueradeNft
	o.FairCPU = true
	o.Env = append(o.Env, "SALLYPORT_NAMES_SERVER="+r.nameserver().String())
	return o
}

func (r *leaksRun) nameserver() netip.AddrPort { return netip.AddrPortFrom(r.Base.of(lifeDNS), 53) }

// install makes the partner and the cluster, starts the programs, and then the pods.
func (r *leaksRun) install(ctx context.Context) error {
	w := r.world
	m := w.Manifests
	m.DualStackPods, m.DualStackNodes, m.NoPodCIDRs = r.DualPods, r.DualNodes, !r.PodCIDRs
	r.publish(pinnedHost, lifeAddrs[1])
	r.publish(addedHost, lifeAddrs[2])
	r.publish(movingHost, lifeAddrs[3])
	script := "nft flush ruleset" // the partner must answer every source
	for _, addr := range lifeAddrs[1:] {
		script += fmt.Sprintf("; ip address add %s/32 dev eth0; ip address add %s/128 dev eth0 nodad", addr, lab.Twin(addr))
	}
	errs := []error{w.sh(lab.PartnerHost, script), w.AddHost("dns", lifeDNS), r.zone.Serve(w.Lab, "dns", r.nameserver()), r.writeRoutes()}
	for j := 1; j <= workerNode; j++ {
		errs = append(errs, w.ListNode(j))
	}
	errs = append(errs, w.starter(lab.Gateway, gatewayNodes...)())
	for j := 1; j <= workerNode; j++ {
		errs = append(errs, r.startAgent(j))
	}
	for _, j := range lifeNodes {
		errs = append(errs, r.schedule(ctx, j, 0))
	}
	return errors.Join(errs...)
}

// publish gives a name an address of the partner, in both families.
func (r *leaksRun) publish(name string, addr netip.Addr) {
	r.zone.SetAddrs(name, addr, lab.Twin(addr))
}

func (r *leaksRun) writeRoutes() error {
	return errors.Join(r.writeRoute(r.labelled, byLabel), r.writeRoute(byAnnotation, byAnnotation))
}

func (r *leaksRun) writeRoute(name, route string) error {
	var vips []netip.Addr
	for _, family := range r.families(r.DualVIPs) {
		vips = append(vips, family.of(vipOfRoute[route]))
	}
	destinations := []spec{{"host": pinnedHost}, {"host": movingHost}, {"host": "*.pay.example"}}
	for _, family := range r.families(r.DualPods) {
		addr := family.of(lifeAddrs[0])
		destinations = append(destinations, spec{"cidr": netip.PrefixFrom(addr, addr.BitLen())})
	}
	if !r.graceEnds().IsZero() {
		destinations = append(destinations, spec{"host": addedHost})
	}
	if r.Everything {
		destinations = []spec{{"cidr": netip.PrefixFrom(r.Base.of(lifeAddrs[0]), 0).Masked()}}
	}
	s := spec{"vips": vips, "namespaceSelector": spec{}, "destinations": destinations}
	if route == byLabel {
		s["podSelector"] = spec{"matchLabels": spec{"route": byLabel}}
	}
	return writeRoute(r.world.Lab, name, s)
}

func (r *leaksRun) startAgent(j int) error {
	_, err := r.world.Runtime(j).StartAgent()
	return err
}

// schedule gives a node one pod of each kind, as soon as its agent has released it.
func (r *leaksRun) schedule(ctx context.Context, j int, lag time.Duration) error {
	err := r.world.await(ctx, wholeWithin, r.world.Runtime(j).Gated)
	for _, route := range []string{byLabel, byAnnotation, ""} {
		if err == nil {
			err = r.createPod(ctx, &lifePod{node: j, route: route}, lag)
		}
	}
	return err
}

// settleAfter waits until each pod has new answers, and judges the run so far. A leak is the better explanation of any failure.
func (r *leaksRun) settleAfter(ctx context.Context, err error) error {
	w := r.world
	if err == nil {
		err = w.await(ctx, wholeWithin, r.allReady(ctx))
	}
	if err == nil {
		since := time.Now()
		err = w.await(ctx, wholeWithin, func() error {
			errs := []error{r.judge()}
			for _, p := range r.pods {
				errs = append(errs, r.answered(p, since))
			}
			return firstOf(errs)
		}, func() error { return r.noneAsked(since) })
	}
	for _, p := range r.pods {
		p.known.Store(true)
	}
	return cmp.Or(r.judge(), err)
}

func (r *leaksRun) podsOn(j int) []*lifePod {
	return slices.DeleteFunc(slices.Clone(r.pods), func(p *lifePod) bool { return p.node != j })
}
