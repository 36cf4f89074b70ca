package announce

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/internal/priority"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// Block answers ARP or NDP for the addresses of a VIP's block, and announces them, while this host holds the VIP. A block (the
// option block=CIDR of --vip) is a range of further egress IPs that moves with its VIP. Its addresses are on no interface, so the
// kernel does not answer for them.
//
// Only the addresses that routes or connections use are covered. If the router has a route to the block via the VIP, nobody asks
// for them, and Block does nothing.
type Block struct {
	announcer *Announcer
	vip       vip.VIP
	loop      *reconcile.Loop
	changed   reconcile.Signal // wakes the goroutine that announces the addresses

	// Only the loop uses these.
	listener  *layer2.BlockListener
	answering sync.WaitGroup

	probed map[netip.Addr]bool // the addresses that Probe has probed; only Probe uses it

	mu            sync.Mutex
	use           vip.BlockUse          // which addresses routes or connections use
	neighboursAsk bool                  // whether neighbours look for the block's addresses by ARP or NDP
	interfaceAddr *layer2.InterfaceAddr // the VIP on its interface; nil unless this host holds the VIP
	claimedAt     time.Time             // when this host last got or lost the VIP
	conflicts     map[netip.Addr]conflict
}

// conflict is another host that uses an address of the block.
type conflict struct {
	mac  string
	seen time.Time
}

const (
	// conflictGrace is how long frames of the previous holder may still arrive after this host has got the VIP. They are no
	// conflict.
	conflictGrace = 3 * time.Second
	// conflictReportedFor is how long a conflict stays a problem after the other host's last frame.
	conflictReportedFor = 2 * time.Minute
)

// AddBlock creates the Block of a VIP. Call it before any Announcer.Claim.
func (a *Announcer) AddBlock(v vip.VIP) *Block {
	b := &Block{
		announcer: a, vip: v, changed: reconcile.NewSignal(),
		conflicts: map[netip.Addr]conflict{}, probed: map[netip.Addr]bool{},
	}
	b.loop = reconcile.New("block", a.log, b.listen)
	b.loop.Failure = "cannot answer ARP or NDP for a block, will retry"
	a.blocks[v.Addr] = b
	return b
}

// Run keeps a listener on the VIP's interface until the context ends. A standby listens too, so that switches already know its
// IPv6 multicast groups when it takes over.
func (b *Block) Run(ctx context.Context) error {
	defer b.stopListening()
	b.loop.Kick()
	return b.loop.RunOn(ctx, b.announcer.host.Changes(ctx, layer2.Links|layer2.Addresses))
}

// SetRouteAddrs sets the addresses of the block that routes use. They must be sorted.
func (b *Block) SetRouteAddrs(addrs []netip.Addr) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.use.SetRouteAddrs(addrs, boottime.Now()) {
		b.loop.Kick()
	}
}

// RecordConnected records which addresses of the block have connections. sources are the source addresses of all connections.
func (b *Block) RecordConnected(sources []netip.Addr) {
	inBlock := slices.DeleteFunc(slices.Clone(sources), func(a netip.Addr) bool { return !b.vip.Block.Contains(a) })
	b.mu.Lock()
	defer b.mu.Unlock()
	if slices.ContainsFunc(inBlock, func(a netip.Addr) bool { return !b.use.Has(a) }) {
		b.loop.Kick()
	}
	b.use.RecordConnected(inBlock, boottime.Now())
}

// NeighboursAsk reports whether neighbours look for the block's addresses by ARP or NDP. It is false for a nil Block.
func (b *Block) NeighboursAsk() bool {
	if b == nil {
		return false
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.neighboursAsk
}

// Probe sends ARP or NDP probes, so that other hosts that use the block's addresses reveal themselves. Only one goroutine may
// call it. It probes:
//   - each address in sample, unless an earlier call has probed it (RFC 5227, section 2.1)
//   - the lowest address with a known conflict, to see whether the conflict lasts
//   - suspect, if it is valid: an address from which the caller's test pings got no reply
func (b *Block) Probe(ctx context.Context, sample []netip.Addr, suspect netip.Addr) {
	if !b.NeighboursAsk() {
		return
	}
	b.mu.Lock()
	interfaceAddr, claimedAt := b.interfaceAddr, b.claimedAt
	conflicting := slices.SortedFunc(maps.Keys(b.conflicts), netip.Addr.Compare)
	b.mu.Unlock()
	if interfaceAddr == nil || time.Since(claimedAt) <= conflictGrace {
		return
	}
	addrs := slices.DeleteFunc(slices.Clone(sample), func(a netip.Addr) bool { return b.probed[a] })
	addrs = append(addrs, conflicting[:min(1, len(conflicting))]...)
	if suspect.IsValid() {
		addrs = append(addrs, suspect)
	}
	host := b.announcer.host
	for _, a := range cluster.SortedAddrs(addrs) {
		host.SendRateLimited(ctx, *interfaceAddr, 1, func() { b.probed[a] = host.ProbeFor(*interfaceAddr, a) == nil })
	}
}

// inUse returns the addresses to announce and to reply for, the most urgent first.
func (b *Block) inUse() []netip.Addr {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.neighboursAsk {
		return nil
	}
	return b.use.ByUrgency()
}

// listen is one run of the loop. It opens, moves or closes the listener to match the VIP's interface, and joins the multicast
// groups of the addresses in use.
func (b *Block) listen(context.Context) error {
	host := b.announcer.host
	seen, err := host.Interfaces()
	if err != nil {
		return err
	}
	// Resolve fills in the VIP's interface. If there is none, that is reported elsewhere.
	v, _ := vip.Resolve(b.vip, seen)
	neighboursAsk := v.BlockIsOnLink(seen)
	b.mu.Lock()
	b.neighboursAsk = neighboursAsk
	b.mu.Unlock()
	if !neighboursAsk {
		b.stopListening()
		return nil
	}
	b.changed.Kick()
	interfaceAddrs, err := host.InterfaceAddrs(v)
	if err != nil {
		return err
	}
	// A VIP can have several addresses, on different interfaces. The last is the VIP itself, and the block is on its interface.
	if vipAddr := interfaceAddrs[len(interfaceAddrs)-1]; b.listener == nil || !b.listener.Listens(vipAddr) {
		b.stopListening()
		listener, err := host.ListenBlock(vipAddr, v.Block)
		if err != nil {
			return err
		}
		b.listener = listener
		b.answering.Go(func() { priority.Ordinary(func() { b.answer(listener) }) })
	}
	return b.listener.Join(b.inUse())
}

func (b *Block) stopListening() {
	if b.listener != nil {
		b.listener.Close()
		b.answering.Wait()
		b.listener = nil
	}
}

// answer replies to the listener's ARP requests or neighbour solicitations until it is closed. It replies only while the fence
// is open, that is, while this host's lease for the VIP lasts.
func (b *Block) answer(l *layer2.BlockListener) {
	for q, err := l.Next(); err == nil; q, err = l.Next() {
		if interfaceAddr := b.handleQuery(q); interfaceAddr != nil && b.announcer.fence.IsOpen(interfaceAddr.Addr) {
			// Update this host's neighbour entry for the sender. In IPv4 the kernel does that itself, even if the request is
			// for an address that it does not have.
			if q.From.Is6() {
				_ = b.announcer.host.Learn(*interfaceAddr, q) // fails if there is no entry
			}
			_ = b.announcer.host.Answer(*interfaceAddr, q) // if it fails, the neighbour asks again
			// b.vip.OnLink is the option onlink of --vip: this host has no address in the asker's subnet. The kernel then sends
			// the answer through a router, and the asker discards it (RFC 4861, section 7.1.2). So announce the address as well,
			// which reaches the asker directly.
			if b.vip.OnLink && q.From.Is6() && q.From.IsGlobalUnicast() {
				_ = b.announcer.host.AnnounceFor(*interfaceAddr, q.For, 0)
			}
		}
	}
}

// handleQuery records a conflict if the frame's sender (q.From) uses an address of the block. If the frame asks for such an
// address (q.For), handleQuery returns the VIP's address and interface for the reply, and otherwise nil.
func (b *Block) handleQuery(q layer2.Query) *layer2.InterfaceAddr {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.interfaceAddr == nil || bytes.Equal(q.MAC, b.interfaceAddr.MAC) {
		return nil
	}
	if b.use.Has(q.From) && time.Since(b.claimedAt) > conflictGrace {
		b.conflicts[q.From] = conflict{q.MAC.String(), time.Now()}
	}
	if !b.use.Has(q.For) {
		return nil
	}
	return b.interfaceAddr
}

func (b *Block) setInterfaceAddr(e *layer2.InterfaceAddr) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.interfaceAddr = e
	b.claimedAt = time.Now()
	clear(b.conflicts)
}

// Problems reports a listener that fails, and other hosts that use the block's addresses.
func (b *Block) Problems() (problems []cluster.Problem) {
	if err := b.loop.Err(); err != nil {
		problems = append(problems, cluster.BlockNotAnnounced.On(cluster.KindVIP.Named(b.vip.Addr.String()),
			"cannot answer ARP or NDP for its block: "+err.Error()).Harming(b.vip.Addr))
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.conflicts, func(_ netip.Addr, r conflict) bool { return time.Since(r.seen) > conflictReportedFor })
	for addr, r := range b.conflicts {
		problems = append(problems, cluster.AddressConflict.On(cluster.KindVIP.Named(b.vip.Addr.String()), fmt.Sprintf(
			"the host with the MAC %s also uses %s of its block: remove the address there, or give the route another", r.mac, addr)))
	}
	return cluster.SortProblems(problems)
}
