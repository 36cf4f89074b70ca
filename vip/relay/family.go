package relay

import (
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/netfilter/nft/wire"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

// leavingTimeout outlasts a handover. It ends the relay of a process that was killed during one.
const leavingTimeout = time.Minute

// familyRelay is the relay of one address family.
type familyRelay struct {
	host   *layer2.Host
	family *layer2.Family
	name   string // of its table, of the netdev family
	vips   []vip.VIP
	port   uint16 // UDP, of the tunnel
	log    *slog.Logger

	mu         sync.Mutex
	nft        *wire.Conn
	leaving    map[netip.Addr]bool // the addresses that were put into leavingSet
	users      int
	savedSizes map[int]uint32 // the original sizes of the enlarged neighbour queues, by interface
}

func (f *familyRelay) open() error {
	f.leaving = map[netip.Addr]bool{}
	return f.host.Inside(func() (err error) {
		f.nft, err = wire.Open()
		return err
	})
}

func (f *familyRelay) close() error {
	if f.nft == nil {
		return nil
	}
	return f.nft.Close()
}

func (f *familyRelay) up(others []netip.Addr) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	before, err := f.install(others)
	if err != nil {
		return fmt.Errorf("install the relay (table %s; needs CONFIG_NF_TABLES_NETDEV and CONFIG_NFT_FWD_NETDEV): %w", f.name, err)
	}
	f.users++
	for index, bytes := range before {
		f.savedSizes[index] = bytes
		if err := setQueue(f.host, f.family, index, max(bytes, handoverQueueBytes)); err != nil {
			f.log.Warn("cannot enlarge the neighbour queue: a handover may drop packets", "interface", index, "error", err)
		}
	}
	return nil
}

// install installs the rules. It records the original queue sizes in the table, so that a later process can restore
// them, and returns them.
func (f *familyRelay) install(others []netip.Addr) (before map[int]uint32, err error) {
	var tx wire.Transaction
	if f.users == 0 {
		ends, err := f.ends()
		if err != nil {
			return nil, err
		}
		if before, err = f.queueSizes(ends); err != nil {
			return nil, err
		}
		if err := f.fill(&tx, ends, before); err != nil {
			return nil, err
		}
	}
	for _, a := range f.family.Of(others) {
		tx.AddElements(f.table(), f.addrSet(gatewaysSet), wire.Element{Key: wire.Addr(a)})
	}
	return before, f.nft.Commit(&tx)
}

// ends returns the ends of the family's VIPs.
func (f *familyRelay) ends() (ends []layer2.End, err error) {
	for _, v := range f.vips {
		if layer2.FamilyOf(v.Addr) != f.family {
			continue
		}
		own, err := f.host.Ends(v)
		if err != nil {
			return nil, err
		}
		ends = append(ends, own...)
	}
	return ends, nil
}

func (f *familyRelay) take(addr netip.Addr) error {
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

func (f *familyRelay) leave(addr netip.Addr) error {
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

func (f *familyRelay) down() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.users--; f.users > 0 {
		return nil
	}
	return f.remove()
}

func (f *familyRelay) clear() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.users = 0
	return f.remove()
}

func (f *familyRelay) remove() error {
	restored := f.restoreQueues()
	if err := f.nft.DeleteTable(f.table()); err != nil {
		return errors.Join(restored, fmt.Errorf("remove the relay: %w", err))
	}
	clear(f.leaving)
	return restored
}

func (f *familyRelay) table() wire.Table { return wire.Table{Family: wire.Netdev, Name: f.name} }

func (f *familyRelay) passed() (uint64, error) {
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
