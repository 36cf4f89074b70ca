// Package ethernet makes hosts on one Ethernet segment, each a network namespace, for tests with real packets.
package ethernet

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/mdlayher/packet"
	"github.com/vishvananda/netns"

	"github.com/sallyport/sallyport/e2e/await"
	ns "github.com/sallyport/sallyport/e2e/netns"
)

// Station is a host that is attached to the segment by its eth0.
type Station struct {
	NS     *ns.NS
	Bridge *Station
	Handle netns.NsHandle // of NS, until the test ends
	MAC    string
	number int
}

// Both runs a test for a VIP of each family.
func Both(t *testing.T, test func(t *testing.T, addr netip.Addr)) {
	for _, addr := range []string{"192.0.2.10", "2001:db8:2::10"} {
		t.Run(addr, func(t *testing.T) { test(t, netip.MustParseAddr(addr)) })
	}
}

// Self returns the host's own address in the VIP's family.
func (s *Station) Self(vip netip.Addr) netip.Addr {
	if vip.Is4() {
		return netip.AddrFrom4([4]byte{192, 0, 2, byte(s.number)})
	}
	return netip.MustParseAddr(fmt.Sprintf("2001:db8:2::%d", s.number))
}

// New makes hosts on one bridge, numbered in order: 192.0.2.1 and 2001:db8:2::1, ...
func New(t testing.TB, names ...string) map[string]*Station {
	t.Helper()
	sw := &Station{NS: Namespace(t, "sw")}
	sw.Sh(t, "ip link add br0 type bridge && ip link set br0 up")
	out := map[string]*Station{}
	for i, name := range names {
		n := Namespace(t, name)
		sw.Sh(t, "ip link add u"+name+" type veth peer name eth0 netns "+n.Name+" && ip link set u"+name+" master br0 up")
		s := &Station{NS: n}
		s.Sh(t, fmt.Sprintf("ip link set lo up; ip addr add 192.0.2.%[1]d/24 dev eth0; ip link set eth0 up; ip addr add 2001:db8:2::%[1]d/64 dev eth0 nodad", i+1))
		out[name] = Open(t, n)
		out[name].Bridge, out[name].number = sw, i+1
	}
	return out
}

// Namespace makes a namespace for the test. Its name has the process ID, so that concurrent runs do not collide.
func Namespace(t testing.TB, name string) *ns.NS {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root for network namespaces")
	}
	n, err := ns.New(fmt.Sprintf("spv%d-%s", os.Getpid(), name))
	Must(t, err)
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n
}

// Open returns the Station for an existing namespace that has an eth0.
func Open(t testing.TB, n *ns.NS) *Station {
	t.Helper()
	s := &Station{NS: n}
	var err error
	s.Handle, err = netns.GetFromName(n.Name)
	Must(t, err)
	t.Cleanup(func() { _ = s.Handle.Close() })
	s.MAC = n.Link(t, "eth0").HardwareAddr.String()
	return s
}

// Put adds an address to the host's eth0 without announcing it.
func (s *Station) Put(t testing.TB, addr netip.Addr) {
	t.Helper()
	nodad := ""
	if addr.Is6() {
		nodad = " nodad"
	}
	s.Sh(t, fmt.Sprintf("ip addr add %s/%d dev eth0%s", addr, addr.BitLen(), nodad))
}

// Sends sets a neighbour entry, so that the host sends packets for the address to the MAC.
func (s *Station) Sends(t testing.TB, addr netip.Addr, mac string) {
	t.Helper()
	s.Sh(t, fmt.Sprintf("ip neigh replace %s lladdr %s dev eth0", addr, mac))
}

// Sh runs a shell command on the host and returns its output.
func (s *Station) Sh(t testing.TB, command string) string {
	t.Helper()
	out, err := s.NS.Run("sh", "-c", command)
	Must(t, err)
	return out
}

// Has reports whether the host has the address.
func (s *Station) Has(t testing.TB, addr netip.Addr) bool {
	t.Helper()
	return strings.Contains(s.Sh(t, "ip -o addr"), " "+addr.String()+"/")
}

// UDP opens a UDP socket on the host.
func (s *Station) UDP(t testing.TB, local netip.Addr, port uint16) *net.UDPConn {
	t.Helper()
	var conn *net.UDPConn
	Must(t, s.NS.Do(func() (err error) {
		conn, err = net.ListenUDP("udp", net.UDPAddrFromAddrPort(netip.AddrPortFrom(local, port)))
		return err
	}))
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// Hear opens a socket that receives all frames of an EtherType that reach the host.
func (s *Station) Hear(t testing.TB, protocol int) *packet.Conn {
	t.Helper()
	var conn *packet.Conn
	Must(t, s.NS.Do(func() error {
		eth0, err := net.InterfaceByName("eth0")
		if err != nil {
			return err
		}
		conn, err = packet.Listen(eth0, packet.Raw, protocol, nil)
		return err
	}))
	t.Cleanup(func() { _ = conn.Close() })
	return conn
}

// Read returns the next datagram as text.
func Read(t testing.TB, c *net.UDPConn) string {
	t.Helper()
	Must(t, c.SetReadDeadline(time.Now().Add(10*time.Second)))
	buf := make([]byte, 64)
	n, err := c.Read(buf)
	Must(t, err)
	return string(buf[:n])
}

// Must ends the test on an error.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// Eventually polls until ok returns true. It is for what the kernel or another goroutine does asynchronously.
func Eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	await.True(t, what, ok)
}

// Report adds the median, the 99th percentile and the maximum of the durations to a benchmark's results.
func Report(b *testing.B, took []time.Duration) {
	slices.Sort(took)
	us := func(d time.Duration) float64 { return float64(d.Nanoseconds()) / 1e3 }
	b.ReportMetric(us(took[len(took)/2]), "p50-µs")
	b.ReportMetric(us(took[len(took)*99/100]), "p99-µs")
	b.ReportMetric(us(took[len(took)-1]), "max-µs")
}
