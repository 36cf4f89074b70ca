package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/datapath/flows"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

// How long anything may take, on a machine with much else to do.
const (
	backWithin  = 45 * time.Second // one awaited event; checkSilence has the bound of a failover
	wholeWithin = 90 * time.Second // everything, once faults have ended
	look        = 50 * time.Millisecond
)

const allRoutes = "payments,kyc,ping"

// routes of the selected pods, the last for what no other takes. With more than that they take a public destination, too,
// which nobody asks for. The traffic never reaches their limits.
func (w *world) writeRoutes(more string) error {
	return errors.Join(
		w.Manifests.WriteRoute("payments", fmt.Sprintf(`
vip: %s
namespaceSelector: {}
limits: {connectionsPerPod: 1000}
audit: %t
destinations:
- cidr: %s/32
  ports: [{protocol: TCP, port: %d, endPort: %d}]
%s`, tcpVIP, w.audited, lab.PartnerAddr, lab.TCPPort, lab.PushPort, more)),
		w.Manifests.WriteRoute("kyc", fmt.Sprintf(`
vip: %s
namespaceSelector: {}
audit: %t
destinations:
- cidr: %s/32
  ports: [{protocol: UDP, port: %d}]
%s`, blockAddr, w.audited, lab.PartnerAddr, lab.UDPPort, more)),
		w.Manifests.WriteRoute("ping", fmt.Sprintf(`
vips: [%s, %s, %s, %s]
namespaceSelector: {}
limits: {bandwidth: 100M}
audit: %t
destinations: [{cidr: %s/32}]
`, pingPool[0], pingPool[1], pingPool[2], pingPool[3], w.audited, lab.PartnerAddr)))
}

// world is a lab with everything running, traffic from every node, and somebody who
// listens on the segment.
type world struct {
	*lab.Lab
	arp        *lab.ARPWatch
	talkers    map[int]*talker // by node; none for one whose pods are new
	stopOneWay map[int]func()  // by node, if the run is audited
	generation map[int]int
	router     router
	audited    bool // the routes have audit: true

	failingMovers map[int]bool // by node

	labels map[int][]labelling // by node; nil without groups
	focus  netip.Addr          // the VIP to which the roles refer
	down   []netip.Addr        // the VIPs whose gateways are all down
}

func build(ctx context.Context, o lab.Options, p Plan) (_ *world, err error) {
	o.VIPs, o.Nodes, o.Spread = append([]netip.Addr{tcpVIP, udpVIP}, pingPool...), len(Roles), spreadDelay
	o.Blocks = lab.BlocksOf(udpVIP)
	o.BlocksOnLink = !o.Routed
	if p.Groups {
		o.Nodes, o.VIPOptions = groupedGateways, groupOptions(o.VIPs, p.evenPair())
	}
	l, err := lab.Up(o)
	if err != nil {
		return nil, err
	}
	w := &world{Lab: l, talkers: map[int]*talker{}, stopOneWay: map[int]func(){}, generation: map[int]int{}, audited: p.Audit}
	errs := []error{w.writeRoutes(""), w.labelGateways()}
	for j := 1; j <= w.Options.Nodes; j++ {
		errs = append(errs, w.Annotate(selected(j), allRoutes))
	}
	if w.arp, err = w.WatchARP(10 * time.Millisecond); err == nil {
		err = w.StartAll()
	}
	if err = errors.Join(append(errs, err)...); err == nil {
		err = w.whole(ctx, func(time.Time) error { return nil })
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%w\n%s", err, l.LogTails(5)), l.Close())
	}
	return w, nil
}

// whole waits until every program is ready, all traffic flows, and every gateway has all
// of it in its kernel.
func (w *world) whole(ctx context.Context, kept func(since time.Time) error) error {
	return w.await(ctx, wholeWithin, func() error {
		for j := 1; j <= w.Options.Nodes; j++ {
			if err := errors.Join(w.Ready(ctx, lab.Agent, j), w.Ready(ctx, lab.Gateway, j)); err != nil {
				return err
			}
		}
		return nil
	}, w.placed(ctx), w.flows(kept, w.Options.GatewayNodes...), w.inStep(ctx), w.everywhere, w.separate)
}

// await conditions one after the other, each for at most the bound. A violation ends it.
func (w *world) await(ctx context.Context, bound time.Duration, conditions ...func() error) error {
	for _, c := range conditions {
		var found error
		err := lab.AwaitEvery(ctx, look, bound, func() error {
			err := c()
			if v := (violation{}); errors.As(err, &v) {
				found, err = err, nil
			}
			return err
		})
		if err := errors.Join(found, err); err != nil {
			return err
		}
	}
	return nil
}

// talk starts the traffic of node j.
func (w *world) talk(j int) error {
	// A port of an attempt before may still be known; those of the others are to clash.
	w.generation[j]++
	for _, g := range w.generation {
		w.generation[j] = max(w.generation[j], g)
	}
	t, err := talk(w.Lab, j, w.generation[j])
	if err != nil {
		return err
	}
	w.talkers[j] = t
	if w.audited {
		w.stopOneWay[j] = w.startOneWay(j)
	}
	return nil
}

func (w *world) hangUp(j int) {
	if t := w.talkers[j]; t != nil {
		t.hangUp()
		delete(w.talkers, j)
		if w.audited {
			w.stopOneWay[j]()
		}
	}
}

// flows is the condition that all traffic of the nodes has been answered that was asked
// after it was looked at first. Nodes that have none begin.
func (w *world) flows(kept func(since time.Time) error, nodes ...int) func() error {
	var since time.Time
	return func() error {
		if since.IsZero() {
			since = time.Now()
		}
		if err := kept(since); err != nil {
			return err
		}
		for _, j := range nodes {
			if w.talkers[j] == nil {
				if err := w.talk(j); err != nil {
					return err
				}
			}
			if err := w.talkers[j].back(since, w.down); err != nil {
				return err
			}
		}
		return nil
	}
}

// inStep says which VIP has no holder, or a standby that has not all of its connections.
func (w *world) inStep(ctx context.Context) func() error {
	return func() error {
		for _, vip := range w.Options.VIPs {
			_, v, err := w.holder(ctx, vip)
			if err != nil {
				return err
			}
			standbys := 0
			for _, s := range v.Replication.Standbys {
				// A holder that audits streams each event at once, so a standby that reads in intervals seldom has no lag.
				if s.InSync && (s.LagSeconds == 0 || (w.audited && s.LagSeconds <= flows.ReadEvery.Seconds())) {
					standbys++
				}
			}
			if standbys != len(w.gatewaysOf(vip))-1 {
				return fmt.Errorf("of %s, %d standbys are in step: %+v", vip, standbys, v.Replication.Standbys)
			}
		}
		return nil
	}
}

// holder is the node whose gateway says that it holds the VIP, and what it says.
func (w *world) holder(ctx context.Context, vip netip.Addr) (int, status.VIP, error) {
	for _, j := range w.Options.GatewayNodes {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		s, err := w.TypedStatus(ctx, lab.Gateway, j)
		cancel()
		if err != nil {
			continue
		}
		for _, v := range s.VIPs {
			if v.Addr == vip && v.Held && v.Replication != nil {
				return j, v, nil
			}
		}
	}
	return 0, status.VIP{}, fmt.Errorf("nobody says that it holds %s", vip)
}

func (w *world) awaitHolder(ctx context.Context, vip netip.Addr) (j int, err error) {
	err = w.await(ctx, backWithin, func() (err error) {
		j, _, err = w.holder(ctx, vip)
		return err
	})
	return j, err
}

// anyNode as the successor leaves the choice to the holder.
const anyNode = 0

// handOverTo asks the VIP's holder once for a handover, unless it is the successor already.
func (w *world) handOverTo(ctx context.Context, vip netip.Addr, successor int) error {
	j, _, err := w.holder(ctx, vip)
	if err != nil || j == successor {
		return err
	}
	args := []string{"handover", "--vip", vip.String()}
	if successor != anyNode {
		args = append(args, "--to", lab.NodeName(successor))
	}
	_, err = w.Exec(lab.NodeName(j), w.Options.Binary, args...)
	return err
}

// places gives the node of each role. The second standby of a pair is a node of the trio.
func (w *world) places(ctx context.Context) (map[Role]int, error) {
	holder, err := w.awaitHolder(ctx, w.focus)
	if err != nil {
		return nil, err
	}
	own := w.gatewaysOf(w.focus)
	rest := slices.DeleteFunc(w.Others(holder), func(j int) bool { return !slices.Contains(own, j) })
	rest = append(rest, w.members(trio)...)
	return map[Role]int{Holder: holder, Standby1: rest[0], Standby2: rest[1]}, nil
}
