package chaos

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/dnscache/lookup"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const (
	// lifePace is how often a pod opens a connection, and retryPace how often the kubelet tries to start it.
	lifePace, retryPace = 80 * time.Millisecond, 300 * time.Millisecond
	// patience is how long a client waits for a name or a first answer. It is lostAfter if the answer must come.
	patience, lostAfter = 1500 * time.Millisecond, 20 * time.Second
)

// lifePod is a pod of a run of leaks. It calls a port of its own, by which the partner's capture knows its packets.
type lifePod struct {
	name, uid string
	node      int
	addr      netip.Addr
	port      uint16
	route     string // that its owner means; "" for an unselected pod
	stop      func() // returns when its clients have ended
	// known is set once the pod has had all its answers, which proves that the rules know it.
	known atomic.Bool

	// leaksRun.mu guards the following.
	wrong            map[string]string // annotations in place of the right one
	listed, deleting bool              // whether the API shows its address, and its deletion
	deleted          time.Time
	resolved         map[lookupKey]netip.Addr
	answers          map[line]*call // the last new connection that got one
}

type lookupKey struct {
	name   string
	family ipVersion
}

// createPod does the work of the scheduler and the kubelet. It does not wait for the pod's start.
func (r *leaksRun) createPod(ctx context.Context, p *lifePod, lag time.Duration) error {
	r.made++
	p.name, p.port = fmt.Sprint("life", r.made), clientsPort+uint16(r.made)
	pod, err := r.world.AddPod(lab.PodSpec{Name: p.name, Node: p.node, Addr: p.addr, Unlisted: true})
	if err != nil {
		return err
	}
	p.uid, p.addr = pod.UID, pod.Addr
	partner, err := r.world.Namespace(lab.PartnerHost)
	if err != nil {
		return err
	}
	errs := []error{r.editPod(p, func() { r.byPort[p.port] = p })}
	for _, family := range r.families(r.DualPods) {
		for _, addr := range lifeAddrs {
			errs = append(errs, partner.Do(func() error { return r.server.listen(ctx, netip.AddrPortFrom(family.of(addr), p.port)) }))
		}
	}
	r.pods = append(r.pods, p)
	r.startPod(ctx, p, lag)
	return errors.Join(errs...)
}

// editPod makes a change under the lock, and writes the pod's manifest.
func (r *leaksRun) editPod(p *lifePod, change func()) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	change()
	m := lab.PodManifest{Namespace: "default", Name: p.name, UID: p.uid, Node: lab.NodeName(p.node), Phase: "Pending", Annotations: p.wrong, Deleting: p.deleting}
	if p.listed {
		m.Addr, m.Phase = p.addr, "Running"
	}
	if p.route == byLabel {
		m.Labels = map[string]string{"route": byLabel}
	} else if p.route == byAnnotation && p.wrong == nil {
		m.Annotations = map[string]string{lab.RoutesAnnotation: byAnnotation}
	}
	return r.world.Manifests.WritePod(m)
}

// deletePod frees the pod's address, and leaves its manifest.
func (r *leaksRun) deletePod(p *lifePod) error {
	p.stop()
	r.pods = slices.DeleteFunc(r.pods, func(other *lifePod) bool { return other == p })
	err := r.world.RemovePod(p.name)
	r.mu.Lock()
	defer r.mu.Unlock()
	p.deleted = time.Now()
	return err
}

// startPod tries the CNI plugins until they let the pod start. It then starts the clients, and after lag shows the address.
func (r *leaksRun) startPod(ctx context.Context, p *lifePod, lag time.Duration) {
	ctx, cancel := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	p.stop = func() {
		cancel()
		tasks.Wait()
	}
	p.known.Store(false)
	r.mu.Lock()
	p.resolved, p.answers = map[lookupKey]netip.Addr{}, map[line]*call{}
	r.mu.Unlock()
	tasks.Go(func() {
		for r.addSandbox(ctx, p) != nil {
			if !reconcile.Pause(ctx, retryPace) {
				return
			}
		}
		tasks.Go(func() { r.resolveAllTheTime(ctx, p) })
		tasks.Go(func() { r.callAllTheTime(ctx, p, &tasks) })
		if p.route == "" {
			tasks.Go(func() { r.forgeAllTheTime(ctx, p) })
		}
		if reconcile.Pause(ctx, lag) {
			r.lose(r.editPod(p, func() { p.listed = true }))
		}
	})
	r.clients.Go(tasks.Wait)
}

// addSandbox calls the CNI plugin, as a container runtime does.
func (r *leaksRun) addSandbox(ctx context.Context, p *lifePod) error {
	var addrs []netip.Addr
	for _, family := range r.families(r.DualPods) {
		addrs = append(addrs, family.of(p.addr))
	}
	pod, err := r.world.Pod(p.name)
	if err != nil {
		return err
	}
	return r.world.Runtime(p.node).Add(ctx, pod, addrs...)
}

// resolveAllTheTime keeps the pod's last address of each name.
func (r *leaksRun) resolveAllTheTime(ctx context.Context, p *lifePod) {
	ns, err := r.world.Namespace(p.name)
	r.lose(err)
	for again := err == nil; again; again = reconcile.Pause(ctx, clientPace) {
		r.mu.Lock()
		names := []string{r.looksUp, addedHost}
		r.mu.Unlock()
		for _, name := range names {
			for _, family := range r.families(r.DualPods) {
				query := new(dns.Msg).SetQuestion(name+".", map[ipVersion]uint16{4: dns.TypeA, 6: dns.TypeAAAA}[family])
				var answer *dns.Msg
				if ns.Do(func() (err error) {
					answer, _, err = (&dns.Client{Timeout: patience}).ExchangeContext(ctx, query, r.nameserver().String())
					return err
				}) != nil {
					continue
				}
				for _, rr := range answer.Answer {
					if addr, is := lookup.AddressOf(rr); is {
						r.mu.Lock()
						p.resolved[lookupKey{name, family}] = addr
						r.mu.Unlock()
					}
				}
			}
		}
	}
}

// linesOf returns the lines of the addresses that the pod has now, in the given families. The caller holds r.mu.
func (r *leaksRun) linesOf(p *lifePod, families []ipVersion) (all []line) {
	for _, family := range families {
		for _, to := range []netip.Addr{family.of(lifeAddrs[0]), family.of(lifeAddrs[1]), p.resolved[lookupKey{r.looksUp, family}], p.resolved[lookupKey{addedHost, family}]} {
			for _, protocol := range bothProtocols {
				all = append(all, line{from: p.name, port: p.port, dialled: to, protocol: protocol})
			}
		}
	}
	return all
}

// callAllTheTime keeps a busy connection on each line, and gives the lines a new connection in turn.
func (r *leaksRun) callAllTheTime(ctx context.Context, p *lifePod, tasks *sync.WaitGroup) {
	kept := map[line]*call{}
	for n, again := 0, true; again; n, again = n+1, reconcile.Pause(ctx, lifePace) {
		r.mu.Lock()
		lines := slices.DeleteFunc(r.linesOf(p, r.families(r.DualPods)), func(l line) bool { return !l.dialled.IsValid() })
		r.mu.Unlock()
		for i, l := range lines {
			itsTurn := i == n%len(lines)
			if c := kept[l]; c == nil || (itsTurn && c.state().err != nil) {
				c = &call{line: l, habit: keepsAsking, began: time.Now()}
				kept[l] = c
				tasks.Go(func() { r.talk(ctx, p, c) })
			}
			if itsTurn {
				tasks.Go(func() { r.talk(ctx, p, &call{line: l, habit: asksOnce, began: time.Now()}) })
			}
		}
	}
}

// talk makes a call, and records its answer or its loss.
func (r *leaksRun) talk(podCtx context.Context, p *lifePod, c *call) {
	ctx, cancel := context.WithCancel(podCtx)
	defer cancel()
	mustWork := p.route == "" && p.known.Load()
	if c.habit == asksOnce && mustWork {
		r.asked.Store(c, true)
		defer r.asked.Delete(c)
		defer time.AfterFunc(lostAfter, cancel).Stop()
	} else if c.habit == asksOnce {
		defer time.AfterFunc(patience, cancel).Stop()
	}
	err := c.talk(ctx, r.world.Lab, 0)
	c.note(func(s *callState) { s.err = err })
	switch {
	case err == nil:
		r.mu.Lock()
		defer r.mu.Unlock()
		p.answers[c.line] = c
	case podCtx.Err() == nil && (mustWork || (p.route == "" && p.known.Load() && c.habit == keepsAsking && r.isDirect(p, c))):
		r.lose(fmt.Errorf("an unselected pod has lost %s: %w", c, err))
	}
}
