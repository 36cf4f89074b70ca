package sweep

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/host/reconcile"
	"github.com/sallyport/sallyport/inspect/doctor/ping"
	"github.com/sallyport/sallyport/tunnel"
)

// VIPProbe finds the former VIPs that no gateway holds any more: they answer neither a ping nor at the agents' TCP
// port, while a current VIP answers pings. Their connections would otherwise wait for ever.
type VIPProbe struct {
	answers func(ctx context.Context, addr netip.Addr) bool
	listens func(ctx context.Context, addr netip.Addr) bool
	changed func()

	mu              sync.Mutex
	former, current []netip.Addr       // tunnel ends of the former and of the current VIPs
	misses          map[netip.Addr]int // consecutive probes that each former VIP did not answer
}

const (
	// pingEvery is how often former VIPs are pinged.
	pingEvery = 10 * time.Second
	// goneAfterMisses unanswered probes tell a VIP that is gone from one that is changing its holder.
	goneAfterMisses = 3
)

// NewVIPProbe returns a probe that calls changed when a VIP has gone or returned.
func NewVIPProbe(changed func(), listens func(context.Context, netip.Addr) bool) *VIPProbe {
	return &VIPProbe{changed: changed, listens: listens, misses: map[netip.Addr]int{}, answers: AnswersPings}
}

// AnswersPings is false only if a ping was sent and got no reply.
func AnswersPings(ctx context.Context, addr netip.Addr) bool {
	const small = 84
	size, err := ping.Largest(ctx, addr, small)
	return err != nil || size > 0
}

// Mark records the current ways, and sets Gone in those whose VIP is gone.
func (p *VIPProbe) Mark(ways []tunnel.Way, vips []netip.Addr) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.former, p.current = nil, nil
	for i, w := range ways {
		if slices.Contains(vips, w.VIP) {
			p.current = append(p.current, w.Inside)
			continue
		}
		p.former = append(p.former, w.Inside)
		ways[i].Gone = p.misses[w.Inside] >= goneAfterMisses
	}
	maps.DeleteFunc(p.misses, func(a netip.Addr, _ int) bool { return !slices.Contains(p.former, a) })
}

// Run probes until the context ends.
func (p *VIPProbe) Run(ctx context.Context) error {
	reconcile.Every(ctx, pingEvery, p.probe)
	return nil
}

func (p *VIPProbe) probe(ctx context.Context) {
	p.mu.Lock()
	former, current := p.former, p.current
	p.mu.Unlock()
	if len(former) == 0 {
		return
	}
	answered := make([]bool, len(former)+len(current))
	var probes sync.WaitGroup
	for i, addr := range slices.Concat(former, current) {
		probes.Go(func() { answered[i] = p.answers(ctx, addr) || (i < len(former) && p.listens(ctx, addr)) })
	}
	probes.Wait()
	// If no current VIP answers, the network may be dropping pings.
	if !slices.Contains(answered[len(former):], true) {
		return
	}
	changed := false
	for i, addr := range former {
		p.mu.Lock()
		before := p.misses[addr]
		if p.misses[addr]++; answered[i] {
			p.misses[addr] = 0
		}
		changed = changed || (before >= goneAfterMisses) != (p.misses[addr] >= goneAfterMisses)
		p.mu.Unlock()
	}
	if changed && ctx.Err() == nil {
		p.changed()
	}
}
