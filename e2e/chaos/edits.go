package chaos

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/witness"
	"github.com/sallyport/sallyport/internal/reconcile"
)

const (
	// editEndsWithin is the manual's limit for a connection to work or to get an error, once all programs have an edit.
	editEndsWithin = 20 * time.Second
	// deselectionGrace is how long the manual lets a pod keep its connections when it is no longer selected.
	deselectionGrace = 20 * time.Second
	// noticeablePause is what a few lost packets in a row cost a connection.
	noticeablePause = 3 * time.Second
	// keptChapters is for how many chapters a connection stays open.
	keptChapters = 3
	// UsualChapters is the length of a run without Options.Last.
	UsualChapters = 8
)

type editsRun struct {
	*siteRun
	witness *witness.W
	server  server
	lines   []line
	setup   Setup
	seen    []netip.Addr // the VIP of each line's last new connection; zero for the node's IP
	dirs    []string     // the manifests of each gateway, and then of each agent
	kept    [][]*call    // by chapter
	port    int          // of the last kept connection
	clients sync.WaitGroup
}

// runEdits makes the seed's edits under traffic, and returns the first violation.
func runEdits(ctx context.Context, o Options) (err error) {
	drawn := SiteOf(o.Seed)
	r := &editsRun{setup: firstSetup(), port: 20000}
	o.Timing = cmp.Or(o.Timing, "cloud")
	o.Lab.GatewayArgs = append(o.Lab.GatewayArgs, "--timing", o.Timing)
	o.Lab.FairCPU = true
	o.Lab.Everyday = true
	if r.witness, err = witness.Start(); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.witness.Stop()) }()
	if r.siteRun, err = buildSite(o, Site{Network: drawn.Network, DualStack: drawn.DualStack}); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		cancel()
		r.clients.Wait()
		err = errors.Join(err, r.close())
	}()
	r.say("seed %d: %s", o.Seed, r.site)
	if err := r.prepare(ctx); err != nil {
		return r.report(theStart, err)
	}
	for _, c := range Chapters(o.Seed, cmp.Or(o.Last, UsualChapters)) {
		r.say("%s", c)
		if err := r.live(ctx, c); err != nil {
			return r.report(c, err)
		}
	}
	if err := r.compareWithNewSite(ctx); err != nil {
		return r.report(&Chore{Name: "the comparison with a new site"}, err)
	}
	if err := r.reuseAddress(ctx); err != nil {
		return r.report(&Chore{Name: "a new pod at a reused address"}, err)
	}
	r.say("no connection has hung, and the site is like a new one (seed %d)", o.Seed)
	return nil
}

func (r *editsRun) prepare(ctx context.Context) error {
	w := r.world
	w.Options.Spread = 0
	r.lines = linesOf(r.site)
	errs := []error{w.sh(lab.PartnerHost, "nft flush ruleset")} // the partner must answer every source
	for name, addr := range partnerNames {
		r.traffic.publish(name, addr)
		errs = append(errs, w.sh(lab.PartnerHost, fmt.Sprintf("ip address add %s/32 dev eth0; ip address add %s/128 dev eth0 nodad", addr, lab.Twin(addr))))
	}
	partner, err := w.Namespace(lab.PartnerHost)
	if err != nil {
		return err
	}
	for _, addr := range r.site.inFamilies(lab.PartnerAddr, lab.PublicAddr, bankAddr, payAddr) {
		errs = append(errs, partner.Do(func() error { return r.server.listen(ctx, netip.AddrPortFrom(addr, clientsPort)) }))
	}
	for _, pod := range editedPods {
		_, err := w.AddPod(pod)
		errs = append(errs, err)
	}
	if r.Seed%4 < 2 { // without the site's own routes, an edit can take a VIP's last route
		own, err := filepath.Glob(w.Manifests.Path("EgressRoute", "", "*"))
		errs = append(errs, err)
		for _, file := range own {
			errs = append(errs, os.Remove(file))
		}
	}
	errs = append(errs, r.write(r.setup))
	for i := range len(gatewayNodes) + workerNode {
		dir := filepath.Join(w.Options.Dir, fmt.Sprint("manifests-", i))
		r.dirs = append(r.dirs, dir)
		errs = append(errs, os.CopyFS(dir, os.DirFS(w.Manifests.Dir)))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}
	return r.start(ctx)
}

// start starts the programs, and lets the pods resolve the names. They use those answers from then on.
func (r *editsRun) start(ctx context.Context) error {
	w := r.world
	for i, dir := range r.dirs {
		role, j := lab.Gateway, i+1
		if i >= len(gatewayNodes) {
			role, j = lab.Agent, j-len(gatewayNodes)
		}
		if _, err := w.Start(role, j, "--source", "dir:"+dir); err != nil {
			return err
		}
	}
	return w.await(ctx, wholeWithin, r.allReady(ctx), r.resolve, func() error { return r.followed(ctx) })
}

func (r *editsRun) resolve() (err error) {
	for _, pod := range editedPods {
		ns, nsErr := r.world.Namespace(pod.Name)
		if nsErr != nil {
			return nsErr
		}
		for name := range partnerNames {
			for _, kind := range []uint16{dns.TypeA, dns.TypeAAAA} {
				err = errors.Join(err, ns.Do(func() error {
					answer, err := dns.Exchange(new(dns.Msg).SetQuestion(name+".", kind), r.site.nameserver(r.world.Options).String())
					if err == nil && answer.Rcode != dns.RcodeSuccess {
						err = fmt.Errorf("%s gets %s for %s", pod.Name, dns.RcodeToString[answer.Rcode], name)
					}
					return err
				}))
			}
		}
	}
	return err
}

func routeFile(i, file int) string { return fmt.Sprintf("edited-%d-%d.yaml", i, file) }

// write puts a setup into the lab's manifests, which no program reads.
func (r *editsRun) write(s Setup) error {
	m := r.world.Manifests
	var errs []error
	for i, route := range s.routes {
		twin := route
		twin.renamed = !route.renamed
		twin.file = 1 - route.file
		twin.deleted = !route.doubled
		for _, route := range []editedRoute{route, twin} {
			text, err := json.Marshal(route.manifest(i, r.site))
			errs = append(errs, err, m.WriteText(routeFile(i, route.file), string(text)))
			if route.deleted {
				errs = append(errs, os.Remove(filepath.Join(m.Dir, routeFile(i, route.file))))
			}
		}
	}
	for i, edited := range s.pods {
		pod, err := r.world.Pod(editedPods[i].Name)
		if err != nil {
			return err
		}
		manifest := pod.Manifest()
		manifest.Labels = edited.labels()
		errs = append(errs, m.WritePod(manifest))
	}
	return errors.Join(errs...)
}

// deliver copies the changed object to a program's directory.
func (r *editsRun) deliver(dir string) (err error) {
	m := r.world.Manifests
	var files []string
	for i := range editedRoutes {
		files = append(files, routeFile(i, 0), routeFile(i, 1))
	}
	for _, pod := range editedPods {
		files = append(files, filepath.Base(m.Path("Pod", "default", pod.Name)))
	}
	for _, file := range files {
		err = errors.Join(err, copyManifest(filepath.Join(m.Dir, file), dir))
	}
	return err
}

// edit returns when all programs have the edit in their directories, and no replaced destination is left.
func (r *editsRun) edit(ctx context.Context, e Edit) error {
	reconcile.Pause(ctx, e.Pause)
	if err := r.write(e.After); err != nil {
		return err
	}
	r.setup = e.After
	var deliveries errgroup.Group
	for i, dir := range r.dirs {
		deliveries.Go(func() error {
			reconcile.Pause(ctx, e.Delays[i])
			return r.deliver(dir)
		})
	}
	err := deliveries.Wait()
	if e.Lingers {
		reconcile.Pause(ctx, lingersFor)
	}
	return err
}

// dial begins a call. Kept ones have ports of their own. Every second port is a NodePort, which SNAT must change, so that
// call does not survive the loss of its entry on the holder.
func (r *editsRun) dial(ctx context.Context, l line, h habit) *call {
	c := &call{line: l, habit: h, began: time.Now()}
	ctx, c.hangUp = context.WithCancel(ctx)
	port := 0
	if h != hangsUp {
		r.port++
		port = r.port + r.port%2*10000
	}
	r.clients.Go(func() {
		defer c.hangUp()
		err := c.talk(ctx, r.world.Lab, port)
		c.note(func(s *callState) { s.err = err })
	})
	return c
}

// live makes a chapter's edits while clients connect, and judges what they have seen.
func (r *editsRun) live(ctx context.Context, c Chapter) error {
	began := time.Now()
	setups := []Setup{r.setup}
	var opened, older []*call
	for _, call := range slices.Concat(r.kept...) {
		if s := call.state(); s.err == nil && slices.Equal(s.sources, []netip.Addr{call.wantedVIP(r.setup)}) {
			older = append(older, call)
		}
	}
	for _, l := range r.lines {
		opened = append(opened, r.dial(ctx, l, keepsAsking))
		if l.protocol == "TCP" {
			opened = append(opened, r.dial(ctx, l, onlyReads))
		}
	}
	if err := r.world.await(ctx, editEndsWithin, func() error { return noneHangs(opened, began) }); err != nil {
		return fmt.Errorf("before the edit: %w", err)
	}
	comparePreview, err := r.beginPreview()
	if err != nil {
		return err
	}
	var connects []*call
	connecting, stop := context.WithCancel(ctx)
	var connector sync.WaitGroup
	connector.Go(func() {
		for n := 0; reconcile.Pause(connecting, clientPace/time.Duration(len(r.lines))); n++ {
			connects = append(connects, r.dial(ctx, r.lines[n%len(r.lines)], hangsUp))
		}
	})
	for _, e := range c.Edits {
		err = errors.Join(err, r.edit(ctx, e))
		setups = append(setups, e.After)
	}
	delivered := time.Now()
	err = errors.Join(err, r.within(ctx, delivered, func() error { return r.followed(ctx) }))
	stop()
	connector.Wait()
	if err != nil {
		return err
	}
	if err := comparePreview(); err != nil {
		return err
	}
	woken := time.Now()
	r.server.wake()
	r.kept = append(r.kept, opened)
	err = r.within(ctx, delivered, func() error {
		return errors.Join(noneHangs(slices.Concat(r.kept...), woken), noneHangs(connects, began))
	})
	doomed := r.deselected(slices.Concat(r.kept...), setups)
	errs := []error{err, r.within(ctx, delivered.Add(deselectionGrace), func() error { return noneKeepsItsVIP(doomed) })}
	mayPause := noticeablePause + r.witness.Within(began, time.Now())
	for _, call := range older { // their pauses may belong to earlier edits
		errs = append(errs, r.judge(call, setups, time.Since(call.began)))
	}
	failed := 0
	for _, call := range slices.Concat(opened, connects) {
		errs = append(errs, r.judge(call, setups, mayPause))
		if call.state().err != nil {
			failed++
		}
	}
	r.say("  %d of %d connections got an error, and all were settled after %.1f s", failed, len(opened)+len(connects), time.Since(delivered).Seconds())
	if len(r.kept) == keptChapters {
		for _, call := range r.kept[0] {
			call.hangUp()
		}
		r.kept = r.kept[1:]
	}
	return firstOf(errs)
}

// within waits for a condition until the manual's limit, and for as much longer as the machine has stalled.
func (r *editsRun) within(ctx context.Context, delivered time.Time, condition func() error) error {
	if r.world.await(ctx, max(editEndsWithin-time.Since(delivered), look), condition) == nil {
		return nil
	}
	return r.world.await(ctx, max(r.witness.Within(delivered, time.Now()), look), condition)
}
