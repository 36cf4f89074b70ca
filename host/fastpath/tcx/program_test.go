package tcx

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
)

const attachEnv = "SALLYPORT_TEST_ATTACH"

func TestMain(m *testing.M) {
	if os.Getenv(attachEnv) != "" {
		lo := Device{Index: 1, Underlays: Interfaces{1}, MTU: 1464, Local: theVIP}
		_, err := Open(lo)
		pass, passErr := OpenLeaseMap([]netip.Addr{theVIP})
		if passErr != nil {
			fmt.Println(err, passErr)
			return
		}
		_, gatewayErr := OpenGateway(GatewayConfig{Device: lo, VIPs: []Address{{VIP: theVIP, TunnelAddr: theVIP, PartnerSide: Interfaces{1}, NodeSide: Interfaces{1}}}}, pass)
		_, turnErr := OpenLocalRedirect(1, 0, nil, pass)
		fmt.Println(err, gatewayErr, turnErr, Check())
		return
	}
	os.Exit(m.Run())
}

// Lengths of headers, and where the IP header begins of what the tunnel carries.
const (
	ether   = 14
	ipv4    = 20
	udp     = 8
	gpe     = 8
	tcp     = 20
	around  = ipv4 + udp + gpe
	onWire  = ether + around
	ipv6    = 40
	onWire6 = ether + ipv6 + udp + gpe
)

// A node: a pod's interface, an underlay with a neighbour that has the VIP, and the tunnel.
const node = `ip link add eth0 type veth peer name wire; ip link set wire up; ip link set eth0 address 02:00:00:00:01:01 up; ip addr add 192.0.2.1/24 dev eth0
ip neigh add 192.0.2.10 lladdr 02:00:00:00:01:0a dev eth0 nud permanent
ip link add pod type veth peer name far; ip link set pod up; ip link set far up
ip link add sally0 type vxlan external gpe dstport 4793; ip link set sally0 mtu 1464 up
sysctl -qw net.ipv4.ip_forward=1`

var (
	podAddr = netip.MustParseAddr("10.9.0.2")
	theVIP  = netip.MustParseAddr("192.0.2.10")
	nodeIP  = netip.MustParseAddr("192.0.2.1")
	podMAC  = net.HardwareAddr{2, 0, 0, 0, 2, 2}
	hostMAC = net.HardwareAddr{2, 0, 0, 0, 2, 1}
	partner = netip.MustParseAddr("203.0.113.5")
	aFlow   = keyOf(17, netip.AddrPortFrom(podAddr, 0x1234), netip.AddrPortFrom(partner, 443))
)

// become a host of its own, which a script makes.
func become(t *testing.T, script string) {
	t.Helper()
	netns.Test(t)
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// opened ends the test where the kernel did not take the programs, with all that it said of them.
func opened(t *testing.T, err error) {
	t.Helper()
	var v *ebpf.VerifierError
	if errors.As(err, &v) {
		t.Fatalf("%+v", v)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T) (*NodePath, int) {
	t.Helper()
	become(t, node)
	cfg := tunnel.DefaultConfig()
	d, err := ReadDevice(cfg, nodeIP, netip.Addr{})
	if err != nil {
		t.Fatal(err)
	}
	p, err := Open(d)
	opened(t, err)
	t.Cleanup(func() { _ = p.Close() })
	pod, err := net.InterfaceByName("pod")
	if err != nil {
		t.Fatal(err)
	}
	return p, pod.Index
}

func state(pod int) State {
	return State{PodInterfaces: map[netip.Addr]int{podAddr: pod}, Remotes: []netip.Addr{theVIP}, Peers: []netip.Addr{theVIP}}
}

// put makes a flow fresh for ever, or not.
func (p *NodePath) put(t *testing.T, k key, pod int, change func(*flow)) {
	t.Helper()
	f := flow{
		LeaseUntil: 1 << 62, RemoteEnd: theVIP.As16(), LocalEnd: nodeIP.As16(), Interface: uint32(pod), Offloaded: 1,
		ReplyLeaseUntil: 1 << 62, TunnelLeaseUntil: 1 << 62, MaxSize: 1 << 16, TunnelMaxSize: 1 << 16,
	}
	f.Ethernet = [14]byte(append(append(slices.Clone(podMAC), hostMAC...), 8, 0))
	change(&f)
	f.EndsSeal, f.PodSeal = p.seal.way(k, f), p.seal.home(k, f)
	if err := p.kernel.SallyFlows.Put(k, f); err != nil {
		t.Fatal(err)
	}
}

// change is what is unusual about a packet.
type change struct {
	ip    func(header []byte)
	flags byte // of TCP, which it then is
	len   int  // of what is carried
}

func packet(c change) []byte {
	frame := append(append(append([]byte{}, hostMAC...), podMAC...), 0x08, 0x00)
	ip := make([]byte, ipv4)
	ip[0], ip[5], ip[6], ip[8], ip[9] = 0x45, 7, 0x40, 64, 17
	copy(ip[12:], podAddr.AsSlice())
	copy(ip[16:], partner.AsSlice())
	carried := make([]byte, udp+c.len)
	if c.flags != 0 {
		carried, ip[9] = make([]byte, tcp+c.len), 6
		carried[12], carried[13] = 0x50, c.flags
	}
	copy(carried, aFlow.SrcPort[:])
	copy(carried[2:], aFlow.DstPort[:])
	binary.BigEndian.PutUint16(ip[2:], uint16(ipv4+len(carried)))
	if c.ip != nil {
		c.ip(ip)
	}
	binary.BigEndian.PutUint16(ip[10:], ^sum(ip))
	return append(append(frame, ip...), carried...)
}

func sum(b []byte) uint16 {
	var s uint32
	for i := 0; i < len(b); i += 2 {
		s += uint32(b[i])<<8 | uint32(b[i+1])
	}
	for s > 0xffff {
		s = s&0xffff + s>>16
	}
	return uint16(s)
}

// What a program returns.
const (
	taken = 7  // TCX_REDIRECT
	goOn  = -1 // TCX_NEXT
)

// through runs the pod's program over a packet that came by an interface.
func (p *NodePath) through(t *testing.T, frame []byte, from int) (verdict int32, out []byte) {
	t.Helper()
	ctx := make([]byte, 192)                              // struct __sk_buff
	binary.NativeEndian.PutUint32(ctx[40:], uint32(from)) // ifindex
	out = make([]byte, 2048)
	opts := ebpf.RunOptions{Data: frame, DataOut: out, Context: ctx}
	code, err := p.podPrograms.out.Run(&opts)
	if err != nil {
		t.Fatal(err)
	}
	return int32(code), opts.DataOut
}

func TestWhatGoesBesideNetfilter(t *testing.T) {
	p, pod := open(t)
	if err := p.Apply(state(pod)); err != nil {
		t.Fatal(err)
	}
	same := func(*flow) {}
	overTCP := aFlow
	overTCP.Protocol = 6
	for _, c := range []struct {
		what  string
		in    change
		flow  func(*flow)
		taken bool
	}{
		{"a datagram of a fresh flow", change{}, same, true},
		{"a segment", change{flags: 0x10}, same, true},
		{"SYN", change{flags: 0x02}, same, false},
		{"FIN", change{flags: 0x11}, same, false},
		{"RST", change{flags: 0x04}, same, false},
		{"the last hop", change{ip: func(ip []byte) { ip[8] = 1 }}, same, false},
		{"a first fragment", change{ip: func(ip []byte) { ip[6] = 0x20 }}, same, false},
		{"a later fragment", change{ip: func(ip []byte) { ip[6], ip[7] = 0, 3 }}, same, false},
		{"options", change{ip: func(ip []byte) { ip[0] = 0x46 }}, same, false},
		{"ICMP", change{ip: func(ip []byte) { ip[9] = 1 }}, same, false},
		{"another source", change{ip: func(ip []byte) { ip[15] = 3 }}, same, false},
		{"the largest that fits", change{len: 1464 - 28}, same, true},
		{"one byte more", change{len: 1464 - 27}, same, false},
		{"another DSCP than the lease's", change{ip: func(ip []byte) { ip[1] = 0xb8 }}, same, false},
		{"larger than the lease", change{}, func(f *flow) { f.MaxSize = 27 }, false},
		{"larger than the underlay's lease", change{}, func(f *flow) { f.TunnelMaxSize = 27 }, false},
		{"an expired flow", change{}, func(f *flow) { f.LeaseUntil = 1 }, false},
		{"one that tracking would judge", change{}, func(f *flow) { f.Offloaded = 0 }, false},
		{"another interface's", change{}, func(f *flow) { f.Interface++ }, false},
		{"one not seen here", change{}, func(f *flow) { f.Interface = 0 }, false},
	} {
		p.put(t, aFlow, pod, c.flow)
		p.put(t, overTCP, pod, c.flow)
		if verdict, _ := p.through(t, packet(c.in), pod); (verdict == taken) != c.taken || !c.taken && verdict != goOn {
			t.Errorf("%s: verdict %d, want taken %t", c.what, verdict, c.taken)
		}
	}
	if err := p.kernel.SallyFlows.Lookup(overTCP, new(flow)); err != nil {
		t.Errorf("a flow of TCP is gone without a segment that ended it: %v", err)
	}
	p.through(t, packet(change{flags: 0x11}), pod)
	if err := p.kernel.SallyFlows.Lookup(overTCP, new(flow)); !errors.Is(err, ebpf.ErrKeyNotExist) {
		t.Errorf("a flow that ended is still there: %v", err)
	}
}

// reroute changes where packets lead, which the programs know by the next tick of the kernel's clock.
func reroute(t *testing.T, commands string) {
	t.Helper()
	if out, err := exec.Command("sh", "-ec", commands).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	tick := func() (ts unix.Timespec) {
		if err := unix.ClockGettime(unix.CLOCK_MONOTONIC_COARSE, &ts); err != nil {
			t.Fatal(err)
		}
		return ts
	}
	for made := tick(); tick() == made; {
		runtime.Gosched()
	}
}

// The packet on the wire is what the tunnel device makes: outside, and inside but for the
// hop that it has made.
func TestThePacketOnTheWire(t *testing.T) {
	p, pod := open(t)
	if err := p.Apply(state(pod)); err != nil {
		t.Fatal(err)
	}
	for inside, outside := range map[uint8]uint8{0: 0, 1: 1, 2: 2, 3: 2, 0xb8: 0} {
		p.put(t, aFlow, pod, func(f *flow) { f.Out.DSCP = inside >> 2 })
		in := packet(change{ip: func(ip []byte) { ip[1] = inside }})
		verdict, out := p.through(t, in, pod)
		if verdict != taken || len(out) != len(in)+tunnel.Overhead {
			t.Fatalf("verdict %d, %d bytes from %d", verdict, len(out), len(in))
		}
		if want := append(append([]byte{2, 0, 0, 0, 1, 0x0a}, 2, 0, 0, 0, 1, 1), 8, 0); !bytes.Equal(out[:14], want) {
			t.Errorf("Ethernet header % x, want % x", out[:14], want)
		}
		ip, u, size := out[14:34], out[34:42], uint16(len(out)-14)
		if ip[0] != 0x45 || ip[1] != outside || binary.BigEndian.Uint16(ip[2:]) != size || binary.BigEndian.Uint16(ip[6:]) != 0 ||
			ip[8] != 64 || ip[9] != 17 || sum(ip) != 0xffff || !bytes.Equal(ip[12:], []byte{192, 0, 2, 1, 192, 0, 2, 10}) {
			t.Errorf("outer header % x of %d bytes, its sum %x", ip, size, sum(ip))
		}
		if from := binary.BigEndian.Uint16(u); from < 32768 || binary.BigEndian.Uint16(u[2:]) != 4793 ||
			binary.BigEndian.Uint16(u[4:]) != size-20 || u[6] != 0 || u[7] != 0 {
			t.Errorf("outer datagram % x", u)
		}
		if want := []byte{0x0c, 0, 0, 1, 0, 0, 51, 0}; !bytes.Equal(out[42:50], want) {
			t.Errorf("VXLAN-GPE header % x, want % x", out[42:50], want)
		}
		in[22]-- // its time to live, and the sum of it
		if inner := out[50:]; sum(inner[:20]) != 0xffff || !bytes.Equal(inner[:10], in[14:24]) || !bytes.Equal(inner[12:], in[26:]) {
			t.Errorf("inside % x, want % x", inner[:20], in[14:34])
		}
	}
	// A VIP that this host has itself is reached through the device.
	reroute(t, "ip neigh del 192.0.2.10 dev eth0; ip addr add 192.0.2.10/32 dev eth0")
	p.put(t, aFlow, pod, func(*flow) {})
	if verdict, out := p.through(t, packet(change{}), pod); verdict != taken || len(out) != len(packet(change{})) {
		t.Errorf("verdict %d, %d bytes", verdict, len(out))
	}
}

func TestWhatIsTakenAwayEndsAtOnce(t *testing.T) {
	p, pod := open(t)
	there := func() bool {
		return p.kernel.SallyFlows.Lookup(aFlow, new(flow)) == nil
	}
	for _, c := range []struct {
		what  string
		state func(*State)
		stays bool
	}{
		{"nothing", func(*State) {}, true},
		{"a pod more", func(s *State) { s.PodInterfaces[netip.MustParseAddr("10.9.0.3")] = pod }, true},
		{"IPv6, which takes the slow path", func(s *State) {
			six := netip.MustParseAddr("2001:db8::1")
			s.PodInterfaces[six], s.Remotes, s.Peers = pod, append(s.Remotes, six), append(s.Peers, six)
		}, true},
		{"the pod", func(s *State) { clear(s.PodInterfaces) }, false},
		{"its interface", func(s *State) { s.PodInterfaces[podAddr] = 1 }, false},
		{"the VIP", func(s *State) { s.Remotes = nil }, false},
		{"another VIP", func(s *State) { s.Remotes = []netip.Addr{nodeIP} }, false},
	} {
		if err := p.Apply(state(pod)); err != nil {
			t.Fatal(err)
		}
		p.put(t, aFlow, pod, func(*flow) {})
		s := state(pod)
		c.state(&s)
		if err := p.Apply(s); err != nil {
			t.Fatal(err)
		}
		if there() != c.stays {
			t.Errorf("%s: the flow is there: %t", c.what, there())
		}
	}
}

func TestIPsecKeepsToTheDevice(t *testing.T) {
	p, _ := open(t)
	if p.Device().Underlays[0] == 0 {
		t.Fatal("without IPsec nothing goes past the device")
	}
	if out, err := exec.Command("ip", "xfrm", "policy", "add", "dst", "192.0.2.0/24", "dir", "out", "tmpl", "dst", "192.0.2.10", "proto", "esp", "mode", "tunnel").CombinedOutput(); err != nil {
		t.Skipf("no IPsec here: %s", out)
	}
	if d, err := ReadDevice(tunnel.DefaultConfig(), nodeIP, netip.Addr{}); err != nil || d.Underlays[0] != 0 {
		t.Errorf("%+v, %v: packets would go past IPsec", d, err)
	}
}

// The kernel trusts the programs of who has all rights more than those of who has only these.
func TestTheRightsThatAreNeeded(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, to run with fewer rights")
	}
	netns.Test(t)
	for want, rights := range map[string][]uintptr{
		"it needs the capabilities BPF and NET_ADMIN": nil,
		"<nil> <nil> <nil> <nil>\n":                   {unix.CAP_BPF, unix.CAP_NET_ADMIN},
	} {
		cmd := exec.Command("/proc/self/exe")
		cmd.Env = append(os.Environ(), attachEnv+"=yes")
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}, AmbientCaps: rights}
		out, err := cmd.CombinedOutput()
		if err != nil || !strings.Contains(string(out), want) {
			t.Errorf("with %d: %v %s", rights, err, out)
		}
	}
}

func TestFlowsAreCounted(t *testing.T) {
	p, pod := open(t)
	const fresh = 10_000 // more than are read at once
	for i := range fresh {
		k := aFlow
		binary.BigEndian.PutUint16(k.SrcPort[:], uint16(i))
		p.put(t, k, pod, func(*flow) {})
	}
	for i, old := range []func(*flow){
		func(f *flow) { f.LeaseUntil, f.ReplyLeaseUntil = 1, 1 }, func(f *flow) { f.Offloaded = 0 }, func(f *flow) { f.Interface = 0 },
	} {
		k := aFlow
		k.Protocol = uint32(i)
		p.put(t, k, pod, old)
	}
	if n, err := p.Flows(); n != fresh || err != nil {
		t.Errorf("%d flows, %v, want %d", n, err, fresh)
	}
}
