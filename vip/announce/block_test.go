package announce

import (
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
)

func TestARequestForABlockCorrectsTheHoldersNeighbourEntry(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		s := stations(t, addr, "holder", "replaced")
		holder, replaced := s["holder"], s["replaced"]
		inBlock := addr.AsSlice()
		inBlock[len(inBlock)-1] = 65
		replaced.addr, _ = netip.AddrFromSlice(inBlock)
		block := holder.say.AddBlock(vip.VIP{Addr: addr, Interface: "eth0", Block: netip.PrefixFrom(replaced.addr, addr.BitLen()-2).Masked()})
		block.SetRouteAddrs([]netip.Addr{replaced.addr})
		var running sync.WaitGroup
		running.Go(func() { _ = block.Run(t.Context()) })
		t.Cleanup(running.Wait)
		v := holder.holds(t)
		ethernet.Must(t, holder.say.Claim(v)) // holds has stopped the announcements, and with them the answers for the block

		neighbour := replaced.Self(addr).String()
		holder.Sh(t, "ip neigh replace "+neighbour+" dev eth0 lladdr 02:00:00:00:99:99 nud stale")
		// Otherwise the kernel's own probes could correct the entry within the test's deadline.
		holder.Sh(t, "sysctl -qw net.ipv4.neigh.eth0.delay_first_probe_time=3600 net.ipv6.neigh.eth0.delay_first_probe_time=3600")
		ethernet.Eventually(t, "the holder answers, and learns the new MAC", func() bool {
			ethernet.Must(t, holder.fence.Renew(v.Addrs(), 10*time.Second))
			return replaced.resolves(t, holder) && strings.Contains(holder.Sh(t, "ip neigh show to "+neighbour), replaced.MAC)
		})
	})
}
