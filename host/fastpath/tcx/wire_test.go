package tcx

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"testing"

	"github.com/cilium/ebpf"
)

const forever = 1 << 62

// sender is a node that routes its pod's packets into the tunnel, and counts the tunnel packets in OUTPUT.
type sender struct {
	*NodePath
	t         *testing.T
	far, wire tap
}

func newSender(t *testing.T, rules string) sender {
	t.Helper()
	p, pod := open(t)
	if err := p.Apply(State{PodInterfaces: map[netip.Addr]int{podAddr: pod}, Remotes: []netip.Addr{theVIP}}); err != nil {
		t.Fatal(err)
	}
	reroute(t, `ip link set pod address 02:00:00:00:02:01; ip route add 10.9.0.2 dev pod
ip route add 203.0.113.0/24 encap ip id 51 src 192.0.2.1 dst 192.0.2.10 dev sally0
nft 'table ip t { chain out { type filter hook output priority 0; udp dport 4793 counter; }; chain pass { type filter hook forward priority 0; }; }'
`+rules)
	return sender{p, t, tapped(t, "far"), tapped(t, "wire")}
}

// send returns the tunnel packet, and whether it passed OUTPUT.
func (s sender) send(c change) (out []byte, passed bool) {
	s.t.Helper()
	counted := func() string {
		listing, err := exec.Command("nft", "list chain ip t out").CombinedOutput()
		if err != nil {
			s.t.Fatalf("%v: %s", err, listing)
		}
		return string(listing)
	}
	before := counted()
	s.far.put(packet(c), 0)
	return s.wire.next(), counted() != before
}

// prolong makes the outgoing lease, if there is one, outlast any stall of the machine. It reports whether there is one.
func (s sender) prolong(until uint64) bool {
	s.t.Helper()
	k, w := endpointPair{Remote: theVIP.As16(), Local: nodeIP.As16()}, firewallPermit{}
	if err := s.kernel.SallyWires.Lookup(k, &w); err != nil || w.OutUntil == 0 {
		return false
	}
	w.OutUntil = until
	if err := s.kernel.SallyWires.Put(k, w); err != nil {
		s.t.Fatal(err)
	}
	return true
}

const syn, ack = 0x02, 0x10

func TestTunnelPacketsOfShortFlowsSkipOutput(t *testing.T) {
	s := newSender(t, `nft 'add rule ip t pass ip id 1 meta mark set 1; add rule ip t pass ip id 2 meta priority set 2'`)
	byDevice, passed := s.send(change{flags: syn, len: 100})
	if !passed || !s.prolong(forever) {
		t.Fatalf("the first packet passed OUTPUT: %t, and must give a lease", passed)
	}
	byProgram, passed := s.send(change{flags: syn, len: 100})
	for _, frame := range [][]byte{byDevice, byProgram} {
		clear(frame[18:20]) // the outer identification is random
		clear(frame[24:26])
	}
	if passed || !bytes.Equal(byProgram, byDevice) {
		t.Errorf("the second packet passed OUTPUT: %t, and is\n% x, want\n% x", passed, byProgram[:onWire+ipv4], byDevice[:onWire+ipv4])
	}
	withID := func(id byte) change { return change{flags: syn, ip: func(ip []byte) { ip[5] = id }} }
	for _, c := range []struct {
		what  string
		in    change
		until uint64
	}{
		{"UDP", change{}, forever},
		{"another mark", withID(1), forever},
		{"another priority", withID(2), forever},
		{"a larger packet", change{flags: syn, len: 101}, forever},
		{"an expired lease", change{flags: syn}, 1},
	} {
		s.prolong(c.until)
		if _, passed := s.send(c.in); !passed {
			t.Errorf("%s skipped OUTPUT", c.what)
		}
	}
	// Otherwise an open flow would renew its own lease without ever passing OUTPUT.
	s.prolong(forever)
	overTCP := aFlow
	overTCP.Protocol = tcpProtocol
	s.put(t, overTCP, s.state.PodInterfaces[podAddr], func(f *flow) { f.LeaseUntil = 1 })
	if _, passed := s.send(change{flags: ack}); !passed {
		t.Error("the packet that renews an open flow's lease skipped OUTPUT")
	}
	if err := s.Apply(State{PodInterfaces: s.state.PodInterfaces}); err != nil || s.prolong(forever) {
		t.Errorf("a removed VIP keeps its lease: %v", err)
	}
}

// ECMP and bonds keep a flow in order only if its outer source port stays. GRO merges only consecutive outer IDs.
func TestBothPathsWriteTheSameOuterHeaders(t *testing.T) {
	s := newSender(t, "")
	const id, port = ether + 4, ether + ipv4
	for flow := range byte(32) {
		send := func(number byte, lease uint64) []byte {
			s.prolong(lease)
			s.far.put(packet(change{flags: syn, ip: func(ip []byte) { ip[5], ip[19] = number, 1+flow }}), 0)
			return s.wire.next()
		}
		byDevice, second, third := send(1, 1), send(2, forever), send(3, forever)
		if got, want := binary.BigEndian.Uint16(second[port:]), binary.BigEndian.Uint16(byDevice[port:]); got != want {
			t.Fatalf("the program sends from port %d, and the device from %d", got, want)
		}
		if a, b := binary.BigEndian.Uint16(second[id:]), binary.BigEndian.Uint16(third[id:]); b != a+1 {
			t.Fatalf("the outer IDs %d and %d are not consecutive", a, b)
		}
	}
}

func TestTunnelPacketsThatRulesChangeKeepPassingThem(t *testing.T) {
	for _, statement := range []string{"ip dscp set ef", "meta priority set 2", "meta mark set 1"} {
		t.Run(statement, func(t *testing.T) {
			s := newSender(t, fmt.Sprintf("nft 'add rule ip t out %s'", statement))
			s.send(change{flags: syn})
			s.prolong(forever)
			if _, passed := s.send(change{flags: syn}); !passed {
				t.Error("the second packet skipped the rule")
			}
		})
	}
}

// A pod sends about a dozen packets for one HTTPS request.
func TestAShortConnectionIsNotReported(t *testing.T) {
	s := newSender(t, "")
	send := func(n int) {
		for range n {
			s.far.put(packet(change{flags: ack}), 0)
			s.wire.next()
		}
	}
	if send(20); s.longLived.AvailableBytes() > 0 {
		t.Error("a connection of 20 packets was reported")
	}
	if send(20); s.longLived.AvailableBytes() == 0 {
		t.Error("a connection of 40 packets was not reported")
	}
}

func TestWhichTunnelPacketsSkipAGatewaysInput(t *testing.T) {
	p, c := openGateway(t)
	prog := p.program(t, "sally_from_wire")
	k := endpointPair{Remote: podsNode.As16(), Local: theVIP.As16()}
	lease := func(until uint64) error {
		return p.kernel.SallyWires.Put(k, firewallPermit{InUntil: until, InMark: 0x800})
	}
	leaseSender := func(until uint64) error {
		return p.kernel.SallySenders.Put([2][16]byte{podsNode.As16(), podAddr.As16()}, until)
	}
	nothing := func() error { return nil }
	for _, test := range []struct {
		what    string
		in      change
		by      int
		prepare func() error
		taken   bool
	}{
		{"a SYN", change{flags: syn}, c.Interface, nothing, true},
		{"a segment", change{flags: ack}, c.Interface, nothing, true},
		{"UDP", change{}, c.Interface, nothing, false},
		{"another interface", change{flags: syn}, 1, nothing, false},
		{"an expired lease", change{flags: syn}, c.Interface, func() error { return lease(1) }, false},
		{"another pod from that node", change{flags: syn, ip: func(ip []byte) { ip[15]++ }}, c.Interface, nothing, false},
		{"an expired lease of the pod", change{flags: syn}, c.Interface, func() error { return leaseSender(1) }, false},
		{"a closed fence", change{flags: syn}, c.Interface, func() error { return p.leases.Until(theVIP, 0) }, false},
		{"a node that stays", change{flags: syn}, c.Interface, func() error { return p.KeepNodes([]netip.Addr{podsNode}) }, true},
		{"a node that has left", change{flags: syn}, c.Interface, func() error { return p.KeepNodes([]netip.Addr{nodeIP}) }, false},
		{"an open flow without a lease", change{flags: ack}, c.Interface, func() error { c.Protocol = tcpProtocol; return p.Offload(c) }, false},
	} {
		if err := errors.Join(lease(forever), leaseSender(forever), p.leases.Until(theVIP, forever), test.prepare()); err != nil {
			t.Fatal(err)
		}
		inner := packet(test.in)
		copy(inner, []byte{2, 0, 0, 0, 1, 1}) // eth0's address
		if test.by == 1 {
			clear(inner[:6]) // lo's
		}
		const markAt, ifindexAt = 8, 40 // in struct __sk_buff
		ctx := make([]byte, 192)
		binary.NativeEndian.PutUint32(ctx[ifindexAt:], uint32(test.by))
		opts := ebpf.RunOptions{Data: wrap(inner, same[[]byte]), DataOut: make([]byte, 2048), Context: ctx, ContextOut: ctx}
		verdict, err := prog.Run(&opts)
		if err != nil || (verdict == taken) != test.taken {
			t.Errorf("%s: verdict %d, %v, want taken %t", test.what, int32(verdict), err, test.taken)
		} else if mark := binary.NativeEndian.Uint32(ctx[markAt:]); test.taken && (mark != 0x800 || !bytes.Equal(opts.DataOut, inner)) {
			t.Errorf("%s: mark %#x and\n% x, want 0x800 and\n% x", test.what, mark, opts.DataOut, inner)
		}
	}
}

// A reply of a flow that is not open may have skipped INPUT.
func TestOnlyOpenFlowsGetALeaseForReplies(t *testing.T) {
	p, pod := open(t)
	overTCP := aFlow
	overTCP.Protocol = tcpProtocol
	reply := packet(change{flags: ack, ip: func(ip []byte) {
		copy(ip[12:], partner.AsSlice())
		copy(ip[16:], podAddr.AsSlice())
	}})
	copy(reply[ether+ipv4:], append(aFlow.DstPort[:], aFlow.SrcPort[:]...))
	for open := range uint32(2) {
		p.put(t, overTCP, pod, func(f *flow) { f.Offloaded, f.ReplyLeaseUntil, f.In.TTL = open, 0, 65 })
		ctx := make([]byte, 192)
		binary.NativeEndian.PutUint32(ctx[40:], uint32(pod))
		_, err := p.podPrograms.in.Run(&ebpf.RunOptions{Data: reply, Context: ctx})
		var f flow
		if err := errors.Join(err, p.kernel.SallyFlows.Lookup(overTCP, &f)); err != nil || (f.ReplyLeaseUntil != 0) != (open == 1) {
			t.Errorf("open %d: a lease until %d, %v", open, f.ReplyLeaseUntil, err)
		}
	}
}
