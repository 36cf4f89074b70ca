package cilium

import (
	"encoding/binary"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/model"
)

// loaded returns a Catcher in a new network namespace, with a BPF file system of its own.
func loaded(t *testing.T) *Catcher {
	t.Helper()
	netns.Test(t)
	dir := t.TempDir()
	if err := unix.Mount("bpf", dir, "bpf", 0, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return loadedAt(t, dir)
}

func loadedAt(t *testing.T, dir string) *Catcher {
	t.Helper()
	c := New(dir, tunnel.DefaultConfig(), 4794, slog.New(slog.DiscardHandler))
	if err := c.Load(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.kernel.Close() })
	return c
}

// The addresses of the test are few, so that routes overlap and packets hit their edges.
func addrIn(family inet.Family, network, last byte) netip.Addr {
	if family == inet.IPv6 {
		return netip.AddrFrom16([16]byte{0: 0x20, 1: 0x01, 2: 0x0d, 3: 0xb8, 14: network, 15: last})
	}
	return netip.AddrFrom4([4]byte{198, 18, network, last})
}

const pods, partners = 1, 2

func anyPrefix(t *rapid.T, family inet.Family) netip.Prefix {
	a := addrIn(family, partners, rapid.ByteMax(15).Draw(t, "address"))
	return netip.PrefixFrom(a, a.BitLen()-rapid.SampledFrom([]int{0, 1, 2, 3, 4, a.BitLen()}).Draw(t, "host bits")).Masked()
}

var (
	anyPort      = rapid.SampledFrom([]uint16{1, 52, 79, 80, 81, 255, 256, 443, 65535})
	portProtocol = rapid.SampledFrom([]cluster.Protocol{unix.IPPROTO_TCP, unix.IPPROTO_UDP, unix.IPPROTO_SCTP})
)

// anyPlan returns routes and pods. Pods 0 to 7 are in the node's range, and pod 8 is outside it.
func anyPlan(t *rapid.T, family inet.Family) (plan cluster.Plan, h cluster.UnknownPodRanges) {
	for i := range rapid.IntRange(1, 3).Draw(t, "routes") {
		r := cluster.PlannedRoute{
			Name: fmt.Sprint("r", i), VIPs: []netip.Addr{addrIn(family, 0, 10)},
			RouteOptions: cluster.RouteOptions{FailOpen: rapid.Bool().Draw(t, "open"), Exclusive: rapid.IntRange(0, 3).Draw(t, "exclusive") == 0},
		}
		for range rapid.IntRange(1, 3).Draw(t, "destinations") {
			d := cluster.Destination{CIDR: anyPrefix(t, family)}
			if except := anyPrefix(t, family); except.Bits() > d.CIDR.Bits() && d.CIDR.Contains(except.Addr()) {
				d.Except = []netip.Prefix{except}
			}
			for range rapid.IntRange(0, 2).Draw(t, "ports") {
				a, b := anyPort.Draw(t, "port"), anyPort.Draw(t, "port")
				d.Ports = append(d.Ports, cluster.Port{Protocol: portProtocol.Draw(t, "protocol"), First: min(a, b), Last: max(a, b)})
			}
			r.Destinations = append(r.Destinations, d)
		}
		plan.Routes = append(plan.Routes, r)
	}
	if own := anyPrefix(t, family); own.Bits() > 0 {
		plan.Excluded = []netip.Prefix{own}
		plan.VIPs = []netip.Addr{addrIn(family, partners, 3)}
	}
	first := addrIn(family, pods, 0)
	h.Ranges = []netip.Prefix{netip.PrefixFrom(first, first.BitLen()-3)}
	for _, last := range []byte{1, 2, 3, 8} {
		pod := cluster.PlannedPod{Addr: addrIn(family, pods, last)}
		for i := range plan.Routes {
			if rapid.Bool().Draw(t, "selected") {
				pod.Routes = append(pod.Routes, i)
			}
		}
		if len(pod.Routes) > 0 {
			plan.Pods = append(plan.Pods, pod)
		}
		if len(pod.Routes) > 0 || rapid.Bool().Draw(t, "known") {
			h.Known = append(h.Known, pod.Addr)
		}
	}
	return plan, h
}

type packet struct {
	src, dst     netip.Addr
	protocol     uint8
	sport, dport uint16
	flags        byte // of TCP, or the type of ICMP
}

// The forms that a packet can have.
const (
	plain       = "plain"
	withOptions = "with IPv4 options or an IPv6 extension header"
	first       = "first fragment"
	later       = "later fragment"
)

// frame returns the packet in an Ethernet frame. A fragment's ID is the source port.
func (p packet) frame(form string) []byte {
	be := binary.BigEndian
	transport := make([]byte, 24)
	switch {
	case form == later:
	case p.protocol == unix.IPPROTO_ICMP, p.protocol == unix.IPPROTO_ICMPV6:
		transport[0] = p.flags
		be.PutUint16(transport[4:], p.sport)
	default:
		be.PutUint16(transport, p.sport)
		be.PutUint16(transport[2:], p.dport)
		transport[13] = p.flags
	}
	high, low := byte(p.sport>>8), byte(p.sport)
	if p.src.Is4() {
		ip := slices.Concat([]byte{0x45, 0, 0, 44, high, low, map[string]byte{first: 0x20}[form], map[string]byte{later: 3}[form], 64, p.protocol, 0, 0}, p.src.AsSlice(), p.dst.AsSlice())
		if form == withOptions {
			ip = append(ip, 1, 1, 1, 1)
			ip[0] = 0x46
		}
		return slices.Concat(make([]byte, 12), []byte{8, 0}, ip, transport)
	}
	next := map[string]byte{plain: p.protocol, withOptions: unix.IPPROTO_DSTOPTS, first: unix.IPPROTO_FRAGMENT, later: unix.IPPROTO_FRAGMENT}[form]
	extension := map[string][]byte{withOptions: {p.protocol, 0, 1, 4, 0, 0, 0, 0}, first: {p.protocol, 0, 0, 1, 0, 0, high, low}, later: {p.protocol, 0, 0, 24, 0, 0, high, low}}[form]
	return slices.Concat(make([]byte, 12), []byte{0x86, 0xdd, 0x60, 0, 0, 0, 0, 32, next, 64}, p.src.AsSlice(), p.dst.AsSlice(), extension, transport)
}

type failer interface{ Fatal(args ...any) }

// run reports whether the program redirects the frame.
func run(t failer, p *ebpf.Program, frame []byte) bool {
	verdict, err := p.Run(&ebpf.RunOptions{Data: frame})
	if err != nil {
		t.Fatal(err)
	}
	return verdict == redirect
}

func write(t failer, c *Catcher, caught *steer.Caught, owners cluster.Owners) {
	c.caught, c.owners = caught, owners
	if err := c.kernel.SallyInlets.Put(uint32(0), inlets{100, 101}); err != nil {
		t.Fatal(err)
	}
	if err := c.write(); err != nil {
		t.Fatal(err)
	}
}

// The maps walk from one random state to the next, sometimes by a new process. In each state the program catches every
// packet of a new connection that the nftables classifiers match. It catches no other packet that shows its ports.
func TestTheProgramCatchesWhatTheClassifiersMatch(t *testing.T) {
	c := loaded(t)
	var sport uint16
	rapid.Check(t, func(t *rapid.T) {
		caught, tables := steer.NewCaught(), map[inet.Family]nf.Table{}
		for _, family := range inet.Families {
			plan, unknownPodRanges := anyPlan(t, family)
			holds := cluster.NodeView{Family: family, Plan: plan, PodRanges: unknownPodRanges}.Holds()
			node := steer.Node{Tunnel: tunnel.DefaultConfig(), Family: family, Plan: plan, Pods: unknownPodRanges, Holds: holds}
			tables[family] = node.Table()
			caught.Add(node, cluster.Hairpin{}, steer.Responses{})
		}
		if rapid.IntRange(0, 9).Draw(t, "restart") == 0 {
			c.tables = nil
		}
		write(t, c, caught, nil)
		for _, m := range []*ebpf.Map{c.kernel.SallyPaths, c.kernel.SallyOlder} { // protocols without ports have one flow
			flows, _ := read[flow, uint64](m)
			for f := range flows {
				_ = m.Delete(f)
			}
		}
		for range 100 {
			family := rapid.SampledFrom(inet.Families[:]).Draw(t, "family")
			icmp, ping, unreachable := uint8(unix.IPPROTO_ICMP), byte(8), byte(3)
			if family == inet.IPv6 {
				icmp, ping, unreachable = unix.IPPROTO_ICMPV6, 128, 1
			}
			const syn, ack = 0x02, 0x10
			p := rapid.SampledFrom([]packet{
				{protocol: unix.IPPROTO_TCP, flags: syn}, {protocol: unix.IPPROTO_TCP, flags: ack}, {protocol: unix.IPPROTO_UDP}, {protocol: unix.IPPROTO_SCTP},
				{protocol: icmp, flags: ping}, {protocol: icmp, flags: unreachable}, {protocol: unix.IPPROTO_GRE},
			}).Draw(t, "kind")
			sport++
			p.src, p.dst = addrIn(family, pods, rapid.ByteMax(9).Draw(t, "pod")), addrIn(family, partners, rapid.ByteMax(16).Draw(t, "partner"))
			p.sport, p.dport = sport, anyPort.Draw(t, "port")
			want := model.Follow(tables[family], model.Packet{Src: p.src, Dst: p.dst, Protocol: p.protocol, Port: p.dport}, nf.PreroutingTranslated) != model.Passed
			for _, form := range rapid.SampledFrom([][]string{{plain}, {plain}, {withOptions}, {first, later}, {later}}).Draw(t, "forms") {
				exact := form != later && (form != withOptions || family == inet.IPv4) && (p.protocol != icmp || p.flags == ping)
				if got := run(t, c.kernel.SallyCatch, p.frame(form)); want && !got || exact && got != want {
					t.Fatalf("%+v, %s: caught is %t, and matched by the classifiers is %t", p, form, got, want)
				}
			}
		}
	})
}
