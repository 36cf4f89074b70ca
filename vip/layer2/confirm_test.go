package layer2

import (
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
)

// answerFromCache makes the station answer every request for the address with a MAC, whatever the request's destination.
func (s station) answerFromCache(t *testing.T, addr netip.Addr, cached net.HardwareAddr) {
	etherType := unix.ETH_P_ARP
	if addr.Is6() {
		etherType = unix.ETH_P_IPV6
	}
	requests, index := s.Hear(t, etherType), s.interfaceAddr(t, vip.VIP{Addr: addr, Interface: "eth0"}).Index
	var answering sync.WaitGroup
	t.Cleanup(func() {
		_ = requests.Close()
		answering.Wait()
	})
	answering.Go(func() {
		for b := make([]byte, frameSize); ; {
			if _, _, err := requests.ReadFrom(b); err != nil {
				return
			}
			switch asker := net.HardwareAddr(b[6:12]); {
			case addr.Is4() && b[21] == Request && netip.AddrFrom4([4]byte(b[38:])) == addr:
				answer := ARP(Reply, cached, addr, asker, netip.AddrFrom4([4]byte(b[28:])))
				copy(answer, asker)
				_ = s.Send(index, answer)
			case addr.Is6() && b[ndpType] == solicitation && netip.AddrFrom16([16]byte(b[ndpTarget:])) == addr:
				body := ndpBody(advertisement, solicited, addr, targetMAC, cached)
				_ = s.Send(index, icmpv6{from: addr, to: netip.AddrFrom16([16]byte(b[ipv6Source:])), body: body}.frame(asker))
			}
		}
	})
}

// A host that ignores pings looks like the cache of a switch that answers unicast requests too. It must not lose its address.
func TestAHostThatIgnoresPingsKeepsItsAddressBehindAnySwitch(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		v := vip.VIP{Addr: addr, Interface: "eth0"}
		s := stations(t, "gateway", "host", "cache")
		gateway, host := s["gateway"], s["host"]
		expectKept := func(where string) {
			t.Helper()
			_, kept, err := gateway.ProbeWith(t.Context(), v, ProbeOptions{Wait: 400 * time.Millisecond, Confirm: true})
			if err != nil || !kept {
				t.Errorf("the host loses its address %s: %v", where, err)
			}
		}
		host.Put(t, addr)
		host.Sh(t, "sysctl -qw net.ipv4.icmp_echo_ignore_all=1 net.ipv6.icmp.echo_ignore_all=1")
		expectKept("behind an ordinary switch")

		// Without learning, the bridge floods every frame, so that the cache sees them as a switch would.
		host.Bridge.Sh(t, "for port in $(ip -o link show type bridge_slave | sed 's/^[0-9]*: //; s/[@:].*//'); do "+
			"bridge link set dev $port learning off; ip link set $port type bridge_slave fdb_flush; done")
		s["cache"].answerFromCache(t, addr, host.interfaceAddr(t, v).MAC)
		expectKept("behind a switch that answers unicast requests")
	})
}
