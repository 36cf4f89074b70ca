package tcx

import (
	"errors"
	"fmt"
	"math"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// LeaseMap is a BPF map that holds the expiry time of each VIP's lease. A gateway's BPF programs forward a VIP's packets only
// until then. They need the map because their packets bypass the fence, the nftables rules that silence a VIP without a lease.
type LeaseMap struct {
	until   *ebpf.Map             // an array of expiry times, in nanoseconds of CLOCK_BOOTTIME
	indexOf map[netip.Addr]uint32 // each VIP's index in the array

	mu     sync.Mutex
	mapped []byte // the map's values, so that a renewal needs no system call; nil after Close
}

// neverExpires is the index of the entry that never expires, for addresses that need no lease.
const neverExpires = 0

// OpenLeaseMap returns a LeaseMap in which no VIP has a lease yet.
func OpenLeaseMap(vips []netip.Addr) (*LeaseMap, error) {
	p := &LeaseMap{indexOf: make(map[netip.Addr]uint32, len(vips))}
	for i, v := range vips {
		p.indexOf[v] = uint32(i + 1)
	}
	// loadTurn parses the compiled turn.c, one of the BPF programs that use the map. Only its definition of the map is needed.
	spec, err := loadTurn()
	if err == nil {
		spec.Maps[leaseMapName].MaxEntries = uint32(len(vips) + 1)
		spec.Maps[leaseMapName].Flags |= unix.BPF_F_MMAPABLE
		p.until, err = ebpf.NewMap(spec.Maps[leaseMapName])
	}
	if err == nil {
		err = p.until.Put(uint32(neverExpires), uint64(math.MaxUint64))
	}
	if err == nil {
		p.mapped, err = unix.Mmap(p.until.FD(), 0, 8*(len(vips)+1), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	if err != nil {
		return nil, explain(errors.Join(fmt.Errorf("make a BPF map: %w", err), p.Close()))
	}
	return p, nil
}

// Until lets the programs forward a VIP's packets until a time on CLOCK_BOOTTIME. 0 stops them immediately.
func (p *LeaseMap) Until(vip netip.Addr, until time.Duration) error {
	index, has := p.indexOf[vip]
	if !has {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mapped == nil {
		return fmt.Errorf("write the lease of %s to the fast path: %w", vip, os.ErrClosed)
	}
	(*atomic.Uint64)(unsafe.Pointer(&p.mapped[8*index])).Store(uint64(until)) // each value has 8 bytes
	return nil
}

// Close releases the map. Programs that use it keep its last values.
func (p *LeaseMap) Close() error {
	if p.until == nil {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	_ = unix.Munmap(p.mapped) // it fails only if nothing is mapped
	p.mapped = nil
	return p.until.Close()
}

const leaseMapName = "sally_pass"

// loadOptions makes the programs of spec use this LeaseMap instead of a map of their own.
func (p *LeaseMap) loadOptions(spec *ebpf.CollectionSpec) *ebpf.CollectionOptions {
	spec.Maps[leaseMapName].MaxEntries = p.until.MaxEntries()
	spec.Maps[leaseMapName].Flags = p.until.Flags()
	return &ebpf.CollectionOptions{MapReplacements: map[string]*ebpf.Map{leaseMapName: p.until}}
}
