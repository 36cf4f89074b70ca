package tcx

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
)

// keepsTheCardsSum runs a program as if the network card had summed the whole packet (CHECKSUM_COMPLETE). The
// kernel returns EBADMSG if that sum is wrong afterwards.
func keepsTheCardsSum(t *testing.T, prog *ebpf.Program, frame []byte) {
	t.Helper()
	frame = slices.Clone(frame)
	clear(frame[:6])
	code, err := prog.Run(&ebpf.RunOptions{Data: frame, DataOut: make([]byte, 4096), Flags: unix.BPF_F_TEST_SKB_CHECKSUM_COMPLETE})
	if errors.Is(err, unix.EINVAL) {
		t.Skip("BPF_F_TEST_SKB_CHECKSUM_COMPLETE needs Linux 6.11")
	}
	if err != nil || code != taken {
		t.Errorf("verdict %d, %v", int32(code), err)
	}
}

func datagram6(from, to netip.AddrPort) []byte {
	carried := make([]byte, 32)
	binary.BigEndian.PutUint16(carried, from.Port())
	binary.BigEndian.PutUint16(carried[2:], to.Port())
	carried[5] = 32
	ends := slices.Concat(from.Addr().AsSlice(), to.Addr().AsSlice())
	binary.BigEndian.PutUint16(carried[6:], ^sum(slices.Concat(ends, []byte{0, 0, 0, 32, 0, 0, 0, 17}, carried)))
	return slices.Concat(hostMAC, podMAC, []byte{0x86, 0xdd, 0x60, 0, 0, 0, 0, 32, 17, 64}, ends, carried)
}

func wrap6(frame []byte, from, to netip.Addr) []byte {
	size := byte(udp + gpe + len(frame) - ether)
	return slices.Concat(frame[:ether], []byte{0x60, 0, 0, 0, 0, size, 17, 64}, from.AsSlice(), to.AsSlice(),
		[]byte{0x9c, 0x40, 0x12, 0xb9, 0, size, 0xff, 0xff, 0x0c, 0, 0, 2, 0, 0, 51, 0}, frame[ether:])
}

func TestAReplyReachesItsPodWithTheCardsSumRight(t *testing.T) {
	become(t, node)
	own6, vip6 := netip.MustParseAddr("2001:db8::1"), netip.MustParseAddr("2001:db8::10")
	d, err := ReadDevice(tunnel.DefaultConfig(), theVIP, own6)
	if err != nil {
		t.Fatal(err)
	}
	d.Underlays = Interfaces{1}
	p, err := Open(d)
	opened(t, err)
	t.Cleanup(func() { _ = p.Close() })
	if err := errors.Join(p.kernel.SallyPeers.Put(podsNode.As16(), uint32(0)), p.kernel.SallyPeers.Put(vip6.As16(), uint32(0))); err != nil {
		t.Fatal(err)
	}
	t.Run("IPv4", func(t *testing.T) {
		f := aFlow.flow()
		p.put(t, keyOf(17, f.Dst, f.Src), 1, func(*flow) {}) // so that the pod's packet is a reply
		keepsTheCardsSum(t, p.kernel.SallyFromWire, wrap(check(packet(change{})), func([]byte) {}))
	})
	t.Run("IPv6", func(t *testing.T) {
		pod, partner := netip.MustParseAddrPort("[2001:db8:244::2]:4660"), netip.MustParseAddrPort("[2001:db8:5::5]:443")
		p.put(t, keyOf(17, pod, partner), 1, func(*flow) {})
		keepsTheCardsSum(t, p.kernel.SallyFromWire, wrap6(datagram6(partner, pod), vip6, own6))
	})
}

func TestAGatewayTranslatesIPv6WithTheCardsSumRight(t *testing.T) {
	p, c := openGateway6(t)
	p.lend(t, c, same, same)
	keepsTheCardsSum(t, p.program(t, "sally_replies"), datagram6(c.Partner, c.VIP))
}

// A node that segments a tunnel packet completes the inner checksums, and leaves the outer ones to its network card.
// Between two guests of one hypervisor, no card computes them.
func TestAGatewayTranslatesAPacketWhoseOuterChecksumIsOffloaded(t *testing.T) {
	p, c := openGateway6(t)
	p.lend(t, c, same, same)

	const ipv6 = 40
	in := wrap6(datagram6(c.Pod, c.Partner), c.Node, c.VIP.Addr())
	copy(in, []byte{2, 0, 0, 0, 1, 1})
	want := datagram6(c.VIP, c.Partner)
	wire := tapped(t, "wire")
	wire.putUnsummed(in, ether+ipv6)
	got := wire.nextThat(func(f []byte) bool { return len(f) == len(want) && f[ether+6] == unix.IPPROTO_UDP })
	if got, want := got[ether+ipv6:], want[ether+ipv6:]; !slices.Equal(got, want) {
		t.Errorf("the datagram is\n% x, want\n% x", got, want)
	}
}

// The first byte of a plain IPv4 header is 0x45 in any byte order. The compiler compares version and length at once.
func TestBitFieldsAreInTheOrderOfTheirObject(t *testing.T) {
	for _, file := range []string{"node_bpfel.o", "node_bpfeb.o", "gateway_bpfel.o", "gateway_bpfeb.o"} {
		spec, err := ebpf.LoadCollectionSpec(file)
		if err != nil {
			t.Fatal(err)
		}
		compared := map[int64]int{}
		for _, i := range spec.Programs["sally_from_wire"].Instructions {
			if i.OpCode.Class().IsJump() {
				compared[i.Constant]++
			}
		}
		if compared[0x45] == 0 || compared[0x54] > 0 {
			t.Errorf("%s compares %d times with 0x45, and %d times with 0x54", file, compared[0x45], compared[0x54])
		}
	}
}
