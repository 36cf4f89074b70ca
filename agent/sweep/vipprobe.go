package sweep

import (
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/host/doctor/pathmtu"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// VIPProbe finds the former VIPs that no gateway holds any more. A former VIP is one that no route has now, but that open
// connections of this node still use. Once no gateway holds it, those connections must be ended, or they would hang for ever.
//
// The probe pings each VIP, and connects to the TCP port on which holders serve agents. A former VIP misses a probe if it answers
// neither. It also misses it if the connection is refused, which means that another machine has got the address. The current VIPs
// are probed too, to show whether these tests work on this network.
type VIPProbe struct {
	answersPing func(ctx context.Context, addr netip.Addr) bool
	dial        func(ctx context.Context, addr netip.Addr) error // connects to the port on which holders serve agents
	changed     func()

	mu              sync.Mutex
	former, current []netip.Addr       // each VIP's PolicyRoute.Inside: the outer destination of its tunnel packets
	misses          map[netip.Addr]int // consecutive probes that each former VIP did not answer
}

const (
	// pingEvery is how often former VIPs are pinged.
	pingEvery = 10 * time.Second
	// goneAfterMisses is how many probes in a row a VIP must miss to count as gone. One miss may be only a failover.
	goneAfterMisses = 3
)

// NewVIPProbe returns a probe that calls changed when a VIP has gone or returned.
func NewVIPProbe(changed func(), dial func(context.Context, netip.Addr) error) *VIPProbe {
	return &VIPProbe{changed: changed, dial: dial, misses: map[netip.Addr]int{}, answersPing: AnswersPings}
}

// AnswersPings reports whether addr answers a ping. If the ping cannot be sent, the result is true, so that the VIP does not
// count as gone.
func AnswersPings(ctx context.Context, addr netip.Addr) bool {
	const small = 84 // bytes, the size of an ordinary ping
	size, err := pathmtu.Largest(ctx, addr, small)
	return err != nil || size > 0
}

// MarkGone records which VIPs to probe, and sets Gone in the policy routes of the former VIPs that no longer answer. vips are the
// current VIPs.
func (p *VIPProbe) MarkGone(policyRoutes []tunnel.PolicyRoute, vips []netip.Addr) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.former, p.current = nil, nil
	for i, policyRoute := range policyRoutes {
		if slices.Contains(vips, policyRoute.VIP) {
			p.current = append(p.current, policyRoute.Inside)
			continue
		}
		p.former = append(p.former, policyRoute.Inside)
		policyRoutes[i].Gone = p.misses[policyRoute.Inside] >= goneAfterMisses
	}
	maps.DeleteFunc(p.misses, func(a netip.Addr, _ int) bool { return !slices.Contains(p.former, a) })
}

// Run probes until the context ends.
func (p *VIPProbe) Run(ctx context.Context) error {
	reconcile.Every(ctx, pingEvery, p.probe)
	return nil
}

type probeResult struct {
	pings bool
	dial  error
}

func (p *VIPProbe) probe(ctx context.Context) {
	p.mu.Lock()
	former, current := p.former, p.current
	p.mu.Unlock()
	if len(former) == 0 {
		return
	}
	results := make([]probeResult, len(former)+len(current))
	var probes sync.WaitGroup
	for i, addr := range slices.Concat(former, current) {
		probes.Go(func() { results[i].pings = p.answersPing(ctx, addr) })
		probes.Go(func() { results[i].dial = p.dial(ctx, addr) })
	}
	probes.Wait()
	// A former VIP's failure counts only if the same test works for some current VIP. Otherwise a firewall may be dropping pings,
	// or rejecting the port.
	pingsWork := slices.ContainsFunc(results[len(former):], func(result probeResult) bool { return result.pings })
	portWorks := slices.ContainsFunc(results[len(former):], func(result probeResult) bool { return result.dial == nil })
	changed := false
	for i, addr := range former {
		p.mu.Lock()
		before := p.misses[addr]
		switch result := results[i]; {
		case portWorks && errors.Is(result.dial, syscall.ECONNREFUSED):
			p.misses[addr]++
		case result.pings || result.dial == nil:
			p.misses[addr] = 0
		case pingsWork:
			p.misses[addr]++
		}
		changed = changed || (before >= goneAfterMisses) != (p.misses[addr] >= goneAfterMisses)
		p.mu.Unlock()
	}
	if changed && ctx.Err() == nil {
		p.changed()
	}
}
