package fence

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// Held returns the addresses for which the kernel's fence is open, each with its remaining time. The fence is the nftables
// filter that lets a VIP's packets pass only while this host has the lease. Without a fence the map is empty.
//
// Each address has an expiring element in two sets, and the fence is open while both exist (timerSets says why two). The holder
// renews one element after the other, and Held reads only the second. So Held can overstate the time, but only if the gateway
// was paused between those two steps, and by less than a lease.
func (f *Fence) Held() (map[netip.Addr]time.Duration, error) {
	held := map[netip.Addr]time.Duration{}
	return held, f.readSet(heldSet, func(a netip.Addr, left time.Duration) { held[a] = left })
}

// Addrs returns the addresses for which the kernel has a fence, whether it is open or closed.
func (f *Fence) Addrs() (addrs []netip.Addr, err error) {
	err = f.readSet(vipsSet, func(a netip.Addr, _ time.Duration) { addrs = append(addrs, a) })
	return addrs, err
}

func (f *Fence) readSet(set string, each func(a netip.Addr, left time.Duration)) error {
	for _, t := range []table{ipv4Table, ipv6Table} {
		if err := f.nft.Elements(t.Table, set, func(e wire.Element) {
			if a, ok := netip.AddrFromSlice([]byte(e.Key)); ok {
				each(a, e.ExpiresIn)
			}
		}); err != nil {
			return fmt.Errorf("read set %s of the fence: %w", set, err)
		}
	}
	return nil
}

// Dropped returns how many packets and ARP frames the fence has dropped.
func (f *Fence) Dropped() (sum uint64, err error) {
	for _, t := range tables {
		counters, err := f.nft.Counters(t.Table)
		if err != nil {
			return 0, fmt.Errorf("read counter %s of the fence: %w", fencedCounter, err)
		}
		sum += counters[fencedCounter].Packets
	}
	return sum, nil
}
