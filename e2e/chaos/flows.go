package chaos

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/e2e/lab"
)

const (
	keptEvery    = 250 * time.Millisecond // how often a kept flow asks
	probeTimeout = 2 * time.Second
)

// A keptFlow is a TCP connection, or a UDP flow from a fixed port. It stays open from turn to turn.
type keptFlow interface {
	reporter
	Stop() lab.Timeline
}

// flowKey names a kept flow, and the node of its pod.
type flowKey struct {
	node int
	name string
}

// traffic is the first oracle: every allowed flow, old or new, is answered from an allowed source.
type traffic struct {
	*lab.Lab
	site Site
	pool []netip.Addr // the IPv4 VIPs of the route "pool"
	zone *lab.Zone
	kept map[flowKey]keptFlow

	names int // how many were resolved
}

// answered returns an error for the first flow of these nodes that has no answer since the moment, or whose new
// connection fails. The turn's connections are kept for the later turns.
func (t *traffic) answered(nodes []int, turn int, since time.Time) error {
	nodes = slices.DeleteFunc(slices.Clone(nodes), t.IsOutside)
	for _, partner := range t.site.inFamilies(lab.PartnerAddr) {
		for i, vip := range t.site.egressIPs() {
			if err := t.podAnswered(workerNode, pinned(i), partner, []netip.Addr{vip}, 0); err != nil {
				return err
			}
		}
		for _, j := range nodes {
			if err := t.podAnswered(j, selected(j), partner, t.pool, turn); err != nil {
				return err
			}
		}
	}
	if err := errors.Join(t.fqdnsAnswered(), t.callbacksAnswered()); err != nil {
		return err
	}
	return t.keptAnswered(since)
}

// pinnedAnswered is like answered, for the pinned pod of one VIP.
func (t *traffic) pinnedAnswered(vip int, since time.Time) error {
	for _, partner := range t.site.inFamilies(lab.PartnerAddr) {
		if err := t.seenAs(pinned(vip), partner, t.site.egressIPs()[vip:vip+1]); err != nil {
			return err
		}
	}
	own := traffic{kept: maps.Clone(t.kept)}
	maps.DeleteFunc(own.kept, func(key flowKey, _ keptFlow) bool { return !strings.Contains(key.name, pinned(vip)) })
	return own.keptAnswered(since)
}

// keptAnswered returns an error for the first kept flow that has broken, or has no answer since the moment.
func (t *traffic) keptAnswered(since time.Time) error {
	for key, flow := range t.kept {
		if s, is := flow.(*lab.Stream); is && s.Broken() != nil {
			return violated("the %s broke: %w", key.name, s.Broken())
		}
		if _, ok := flow.Since(since).NextReply(since); !ok {
			return fmt.Errorf("the %s has no answer", key.name)
		}
	}
	return nil
}

// podAnswered checks a new connection of a pod, and opens the flows that it keeps. The partner refuses, and so reports,
// every source that is no VIP.
func (t *traffic) podAnswered(node int, pod string, partner netip.Addr, vips []netip.Addr, turn int) error {
	if err := t.seenAs(pod, partner, vips); err != nil {
		return err
	}
	if node != workerNode {
		turn = 0 // fewer connections
	}
	const sipPort = 5060
	return errors.Join(
		t.keep(node, fmt.Sprintf("connection of %s to %s from turn %d", pod, partner, turn), func() (keptFlow, error) {
			return t.StartStream(pod, partner, keptEvery)
		}),
		t.keep(node, fmt.Sprintf("UDP flow of %s to %s", pod, partner), func() (keptFlow, error) {
			return t.StartEchoFrom(pod, sipPort+partner.BitLen(), partner, keptEvery)
		}))
}

func (t *traffic) seenAs(pod string, to netip.Addr, vips []netip.Addr) error {
	source, err := t.SeenAs(pod, to, probeTimeout)
	if err == nil && !slices.Contains(t.site.inFamilies(vips...), source) {
		err = fmt.Errorf("it is seen as %s, and not as one of %v", source, vips)
	}
	if err != nil {
		return fmt.Errorf("a new connection of %s to %s: %w", pod, to, err)
	}
	return nil
}

func (t *traffic) keep(node int, name string, start func() (keptFlow, error)) error {
	key := flowKey{node, name}
	if t.kept[key] != nil {
		return nil
	}
	flow, err := start()
	if err == nil {
		t.kept[key] = flow
	}
	return err
}

// hangUp ends the kept flows of a node.
func (t *traffic) hangUp(node int) {
	for key, flow := range t.kept {
		if key.node == node {
			go flow.Stop() // it waits for the last answers, and the lab's Close waits for it
			delete(t.kept, key)
		}
	}
}

// stop ends all kept flows at once. The lab would wait for one after the other.
func (t *traffic) stop() {
	var all sync.WaitGroup
	for _, flow := range t.kept {
		all.Go(func() { flow.Stop() })
	}
	all.Wait()
}

// publish gives a name an address in each family.
func (t *traffic) publish(name string, four netip.Addr) {
	t.zone.SetAddrs(name, t.site.inFamilies(four)...)
}

// resolve returns an error unless a pod's DNS query for the name gets the address.
func (t *traffic) resolve(pod string, server netip.AddrPort, name string, want netip.Addr) error {
	ns, err := t.Namespace(pod)
	if err != nil {
		return err
	}
	query := new(dns.Msg).SetQuestion(name+".", map[bool]uint16{false: dns.TypeA, true: dns.TypeAAAA}[want.Is6()])
	return ns.Do(func() error {
		response, _, err := (&dns.Client{Timeout: 2 * probeTimeout}).Exchange(query, server.String())
		if err != nil {
			return fmt.Errorf("the DNS query of %s for %s: %w", pod, name, err)
		}
		if !slices.ContainsFunc(response.Answer, func(rr dns.RR) bool { return dns.Field(rr, 1) == want.String() }) {
			return fmt.Errorf("the DNS query of %s for %s gets %s %v, and not %s", pod, name, dns.RcodeToString[response.Rcode], response.Answer, want)
		}
		return nil
	})
}

// fqdnsAnswered resolves a new name under the pool's wildcard, and connects to its address.
func (t *traffic) fqdnsAnswered() error {
	if !t.site.FQDNs {
		return nil
	}
	pod := selected(workerNode)
	for _, to := range t.site.inFamilies(lab.PublicAddr) {
		t.names++
		name := fmt.Sprintf("h%d.pay.example", t.names)
		t.zone.Set(name, to.String())
		if err := t.resolve(pod, t.site.nameserver(t.Options), name, to); err != nil {
			return err
		}
		if source, err := t.SeenAs(pod, to, probeTimeout); err != nil {
			return fmt.Errorf("a new connection of %s to %s: %w", pod, name, err)
		} else if !slices.Contains(t.Options.VIPs, source) {
			return violated("wrong source: %s is seen at %s as %s", pod, name, source)
		}
	}
	return nil
}

// callbacksAnswered calls each VIP of the pool, from the partner and from a pod. The partner keeps its first call.
func (t *traffic) callbacksAnswered() error {
	if !t.site.Callbacks {
		return nil
	}
	for _, vip := range t.site.inFamilies(t.pool...) {
		from := lab.PartnerAddr
		if vip.Is6() {
			from = lab.Twin(from)
		}
		to := netip.AddrPortFrom(vip, callbackPort)
		call, err := t.Call(from, to, probeTimeout)
		if err != nil {
			return fmt.Errorf("a new callback: %w", err)
		}
		_ = call.Close()
		hairpin, err := t.Dial(unselected(workerNode), to, probeTimeout)
		if err != nil {
			return fmt.Errorf("a hairpin call: %w", err)
		}
		_ = hairpin.Close()
		if err := t.keep(workerNode, "callback to "+to.String(), func() (keptFlow, error) { return t.StartCall(from, to, keptEvery) }); err != nil {
			return err
		}
	}
	return nil
}
