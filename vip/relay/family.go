package relay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// leavingTimeout is the timeout of an address in the nftables set of relayed addresses. It is longer than any handover, and
// ends the relaying if the process is killed during one.
const leavingTimeout = time.Minute

// familyRelay is one address family's part of a Relay. It manages the nftables table that forwards a VIP's packets to the next
// holder during a handover, which is a planned move of the VIP. The table exists only while a handover needs it.
//
// For a moment, no host answers ARP or NDP for the VIP. The forwarded packets then wait in the kernel's queue for unresolved
// neighbours, whose default size is too small for that. So familyRelay also enlarges that queue on each interface.
type familyRelay struct {
	host   *layer2.Host
	family *layer2.Family
	name   string // the name of the nftables table, which is of family netdev
	vips   []vip.VIP
	port   uint16 // the tunnel's UDP port
	log    *slog.Logger

	mu            sync.Mutex
	nft           *nft.TableReconciler
	gateways      []netip.Addr        // the other gateways' addresses; a copy of the table's gatewaysSet
	leaving       map[netip.Addr]bool // the addresses that are being relayed; a copy of the table's leavingSet
	users         int                 // calls of install without a call of release
	takeoverTimer *time.Timer         // set while this gateway receives a VIP; restores the sizes of the neighbour queues
	removeNow     context.CancelFunc  // cancels the wait of a postponed removal; nil: there is none
	removal       sync.WaitGroup      // waits for the goroutine of postponeRemoval
	savedSizes    map[int]uint32      // the original sizes of the enlarged neighbour queues, by interface
}

func (f *familyRelay) open() error {
	f.leaving = map[netip.Addr]bool{}
	return f.host.InNamespace(func() (err error) {
		f.nft, err = nft.NewTableReconciler()
		return err
	})
}

func (f *familyRelay) close() error {
	if f.nft == nil {
		return nil
	}
	f.endTakeover()
	f.mu.Lock()
	if f.removeNow != nil {
		f.removeNow()
	}
	f.mu.Unlock()
	f.removal.Wait()
	return f.nft.Close()
}

// install creates the table for a handover of addr, and enlarges the neighbour queues. otherGateways may become the next
// holder.
func (f *familyRelay) install(addr netip.Addr, otherGateways []netip.Addr) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	movingAddrs, err := f.movingAddrs(addr)
	if err != nil {
		return err
	}
	sizes, err := f.queueSizes(movingAddrs)
	if err != nil {
		return err
	}
	// For a queue that is enlarged already, keep its original size instead of the one just read.
	maps.Copy(sizes, f.savedSizes)
	gateways := slices.Concat(f.gateways, f.family.Of(otherGateways))
	if _, err := f.nft.Keep(f.buildTable(movingAddrs, gateways, sizes)); err != nil {
		return fmt.Errorf("install the relay (table %s; needs CONFIG_NF_TABLES_NETDEV and CONFIG_NFT_FWD_NETDEV): %w", f.name, err)
	}
	f.users++
	f.gateways = gateways
	f.enlargeQueues(sizes)
	return nil
}

// movingAddr is an address that moves with the holder, with its interface. It is a VIP, or the separate address to which nodes
// send that VIP's tunnel packets (the option via= of --vip).
type movingAddr struct {
	layer2.InterfaceAddr
	source netip.Addr // this host's own address on that interface; set only for IPv4
}

// movingAddrs returns the addresses of the family's VIPs, with their interfaces. It leaves out a VIP whose interface is missing
// or has no address. That is an error only if the VIP is handedOver, the one that is about to move.
func (f *familyRelay) movingAddrs(handedOver netip.Addr) (all []movingAddr, err error) {
	ifaces, err := f.host.Interfaces()
	if err != nil {
		return nil, err
	}
	for _, v := range f.vips {
		if layer2.FamilyOf(v.Addr) != f.family {
			continue
		}
		movingAddrs, err := f.movingAddrsOf(v, ifaces)
		if err != nil && v.Addr == handedOver {
			return nil, err
		}
		all = append(all, movingAddrs...)
	}
	return all, nil
}

func (f *familyRelay) movingAddrsOf(v vip.VIP, ifaces []vip.Interface) (movingAddrs []movingAddr, err error) {
	found, err := f.host.InterfaceAddrs(v)
	for _, e := range found {
		var source netip.Addr
		if f.family == layer2.IPv4 {
			if source, err = f.sourceAddr(ifaces, e); err != nil {
				return nil, err
			}
		}
		movingAddrs = append(movingAddrs, movingAddr{e, source})
	}
	return movingAddrs, err
}

func (f *familyRelay) startRelaying(addr netip.Addr) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.users == 0 {
		return nil
	}
	var tx wire.Transaction
	tx.AddElements(f.table(), f.addrSet(leavingSet), wire.Element{Key: wire.Addr(addr), Timeout: leavingTimeout})
	if err := f.nft.Commit(&tx); err != nil {
		return fmt.Errorf("relay packets for %s: %w", addr, err)
	}
	f.leaving[addr] = true
	return nil
}

func (f *familyRelay) stopRelaying(addr netip.Addr) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.leaving[addr] {
		return nil
	}
	var tx wire.Transaction
	tx.DeleteElements(f.table(), f.addrSet(leavingSet), wire.Element{Key: wire.Addr(addr)})
	if err := f.nft.Commit(&tx); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("stop relaying packets for %s: %w", addr, err)
	}
	delete(f.leaving, addr)
	return nil
}

// release undoes one call of install.
func (f *familyRelay) release() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.users--
	return f.removeIfUnused()
}

func (f *familyRelay) inUse() bool { return f.users > 0 || f.takeoverTimer != nil }

func (f *familyRelay) removeIfUnused() error {
	if f.inUse() {
		return nil
	}
	if !f.nfqueueHasPackets() {
		return f.remove()
	}
	if f.removeNow == nil {
		f.postponeRemoval()
	}
	return nil
}

// The kernel drops all packets in NFQUEUEs when a netfilter hook is removed, and an agent on this host queues DNS responses
// there. So the removal of the table waits for a moment at which the NFQUEUEs are empty.
const (
	nfqueuePollEvery    = 10 * time.Millisecond
	longestPostponement = 30 * time.Second
)

// postponeRemoval removes the table in the background, once no packet is in an NFQUEUE. The caller holds f.mu.
func (f *familyRelay) postponeRemoval() {
	ctx, cancel := context.WithTimeout(context.Background(), longestPostponement)
	f.removeNow = cancel
	f.removal.Go(func() {
		defer cancel()
		reconcile.Every(ctx, nfqueuePollEvery, func(context.Context) {
			if !f.nfqueueHasPackets() {
				cancel()
			}
		})
		f.mu.Lock()
		defer f.mu.Unlock()
		f.removeNow = nil
		if f.inUse() {
			return
		}
		if err := f.remove(); err != nil {
			f.log.Warn("cannot remove the handover relay, it stays until the next start", "error", err)
		}
	})
}

func (f *familyRelay) nfqueueHasPackets() (queued bool) {
	_ = f.host.InNamespace(func() error { // if that fails, so does the removal
		queued = nft.PacketsAreQueued()
		return nil
	})
	return queued
}

// clear removes the table at once, whoever uses it.
func (f *familyRelay) clear() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.users = 0
	return f.remove()
}

func (f *familyRelay) remove() error {
	errRestore := f.restoreQueues()
	if err := f.nft.Remove(f.table()); err != nil {
		return errors.Join(errRestore, fmt.Errorf("remove the relay: %w", err))
	}
	clear(f.leaving)
	f.gateways = nil
	return errRestore
}

func (f *familyRelay) table() wire.Table { return wire.Table{Family: wire.Netdev, Name: f.name} }

func (f *familyRelay) relayedPackets() (uint64, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	counters, err := f.nft.Counters(f.table())
	n, there := counters[relayedCounter]
	if err == nil && !there {
		err = unix.ENOENT
	}
	if err != nil {
		return 0, fmt.Errorf("read counter %s of the relay: %w", relayedCounter, err)
	}
	return n.Packets, nil
}
