package lab

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"testing"

	"github.com/sallyport/sallyport/e2e/witness"
)

// Every test of the real programs is judged by the two main invariants when it ends, whatever it looked for itself:
//
//   - The partner has refused no packet, and no client in a pod without a route was seen as a VIP.
//   - No two nodes have answered for one VIP at a time.
//
// A test that causes either on purpose says so with ExpectLeaks or ExpectRivals.

// invariants is the evidence of one test.
type invariants struct {
	vips   []netip.Addr
	blocks []netip.Prefix
	rivals *rivalWatch

	mu        sync.Mutex
	expected  []*func(Refusal) bool
	leaks     []Refusal // unexpected ones that the partner has since forgotten
	sightings map[sighting]bool
}

// sighting is a source with which the partner saw a pod.
type sighting struct {
	name        string
	pod, source netip.Addr
}

// CheckInvariants makes the test fail at its end if the lab has broken an invariant meanwhile.
func (l *Lab) CheckInvariants(t testing.TB) {
	inv := &invariants{vips: slices.Clone(l.Options.VIPs), sightings: map[sighting]bool{}}
	for _, block := range l.Options.Blocks {
		inv.blocks = append(inv.blocks, block)
	}
	inv.rivals = l.watchRivals(inv.vips)
	l.invariants.Store(inv)
	l.recorder.setOrigin(t.Name())
	t.Cleanup(func() {
		defer l.invariants.Store(nil)
		if err := errors.Join(l.Leaked(), inv.unselectedAsVIP(l.Manifests)); err != nil {
			witness.Final(t, "wrong source")
			t.Error(err)
		}
		if err := inv.rivals.stop(); err != nil {
			witness.Final(t, "two holders")
			t.Error(err)
		}
	})
}

// Leaked returns an error if the partner has refused packets that the test does not expect.
func (l *Lab) Leaked() error {
	inv := l.invariants.Load()
	if inv == nil {
		return nil
	}
	leaks, err := inv.unexpected(l.Partner)
	if len(leaks) > 0 {
		return fmt.Errorf("packets with a wrong source at the partner: %+v", leaks)
	}
	return err
}

func (inv *invariants) unexpected(p *Partner) ([]Refusal, error) {
	refused, err := p.Refused()
	inv.mu.Lock()
	defer inv.mu.Unlock()
	for _, expected := range inv.expected {
		refused = slices.DeleteFunc(refused, *expected)
	}
	return append(refused, inv.leaks...), err
}

// ExpectLeaks declares packets that the partner is going to refuse: those of an unselected pod, or of a documented
// exception. The declaration lasts until the test ends or calls end, which also makes the partner forget them.
func (l *Lab) ExpectLeaks(expected func(Refusal) bool) (end func() error) {
	inv := l.invariants.Load()
	inv.mu.Lock()
	defer inv.mu.Unlock()
	inv.expected = append(inv.expected, &expected)
	return func() error {
		leaks, err := inv.unexpected(l.Partner)
		err = errors.Join(err, l.Partner.ForgetRefused())
		inv.mu.Lock()
		defer inv.mu.Unlock()
		inv.leaks = leaks
		inv.expected = slices.DeleteFunc(inv.expected, func(e *func(Refusal) bool) bool { return e == &expected })
		return err
	}
}

// OwnAddrs returns the IPv4 addresses to which node j may masquerade its pods.
func (l *Lab) OwnAddrs(j int) []netip.Addr {
	addrs := []netip.Addr{l.NodeIP(j), OutsideAddr(j)}
	for _, u := range l.uplinks(j) {
		addrs = append(addrs, u.nodeAddr())
	}
	return addrs
}

// FromNodes matches the packets that have the address of one of the nodes, or of one of their pods.
func (l *Lab) FromNodes(nodes ...int) func(Refusal) bool {
	var sources []netip.Prefix
	for _, j := range nodes {
		sources = append(sources, PodCIDR(j))
		for _, a := range l.OwnAddrs(j) {
			sources = append(sources, netip.PrefixFrom(a, a.BitLen()))
		}
	}
	sources = withTwins(sources)
	return func(r Refusal) bool { return anyContains(sources, r.Source) }
}

// ExpectRivals declares that the test gives a VIP to a second node, which then answers for it. Two holders before the
// call still fail the test.
func (l *Lab) ExpectRivals() { _ = l.invariants.Load().rivals.stop() }

// sighter returns a function that records as whom the partner saw a client. It records nothing for a host that is no pod,
// or for an address at which a proxy may answer.
func (l *Lab) sighter(from string, to netip.Addr) func(source netip.Addr) {
	inv := l.invariants.Load()
	pod, err := l.Pod(from)
	direct := slices.Contains(outside, to) || to == PartnerService || to == Twin(PartnerService)
	if inv == nil || err != nil || !direct {
		return unsighted
	}
	return func(source netip.Addr) {
		inv.mu.Lock()
		defer inv.mu.Unlock()
		inv.sightings[sighting{pod.Name, pod.Addr, source}] = true
	}
}

func unsighted(netip.Addr) {}

func (inv *invariants) unselectedAsVIP(m *Manifests) (err error) {
	inv.mu.Lock()
	defer inv.mu.Unlock()
	for s := range inv.sightings {
		isVIP := slices.Contains(inv.vips, s.source) || anyContains(inv.blocks, s.source)
		if isVIP && !m.selection.mayInclude(s.pod) {
			err = errors.Join(err, fmt.Errorf("no route selects %s, and the partner saw it as %s", s.name, s.source))
		}
	}
	return err
}

func anyContains(all []netip.Prefix, a netip.Addr) bool {
	return slices.ContainsFunc(all, func(p netip.Prefix) bool { return p.Contains(a) })
}
