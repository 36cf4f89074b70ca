package cilium

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/cilium/ebpf/link"
	"github.com/miekg/dns"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/bpf/tc"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

var thePod, thePartner, theCaller = addrIn(inet.IPv4, pods, 1), addrIn(inet.IPv4, partners, 1), addrIn(inet.IPv4, 3, 1)

func onePod(uid string) (*steer.Caught, cluster.Owners) {
	c := steer.NewCaught()
	c.Pods[thePod], c.Classes["a"] = steer.Sender{Class: "a"}, []nf.Target{{CIDR: netip.PrefixFrom(thePartner, 32), Value: 1}}
	return c, cluster.OwnersOf([]cluster.Pod{{Name: "pod", UID: uid, Addrs: []netip.Addr{thePod}}})
}

func datagrams(peer netip.Addr) (in, out []byte) {
	return packet{src: peer, dst: thePod, protocol: unix.IPPROTO_UDP, sport: 7, dport: 8}.frame(plain),
		packet{src: thePod, dst: peer, protocol: unix.IPPROTO_UDP, sport: 8, dport: 7}.frame(plain)
}

func TestTheNextPodInheritsNoDirectConnection(t *testing.T) {
	c := loaded(t)
	caught, owners := onePod("1")
	write(t, c, caught, owners)
	in, out := datagrams(thePartner)
	run(t, c.kernel.SallyDirect, in)
	c.tables = nil // a restart keeps the connection
	write(t, c, caught, owners)
	if run(t, c.kernel.SallyCatch, out) {
		t.Error("the reply to a direct datagram is caught")
	}
	c.tables = nil // the pod is replaced while the agent is down
	caught, owners = onePod("2")
	write(t, c, caught, owners)
	if !run(t, c.kernel.SallyCatch, out) {
		t.Error("the next pod's datagram to the partner is not caught")
	}
}

func TestACallbackIsCaughtAfterItsEntryIsEvicted(t *testing.T) {
	c := loaded(t)
	caught, owners := onePod("1")
	write(t, c, caught, owners)
	in, out := datagrams(theCaller)
	if run(t, c.kernel.SallyCatch, out) {
		t.Error("a datagram is caught before any callback")
	}
	run(t, c.kernel.SallyTunnelled, in)
	flows, err := read[flow, uint64](c.kernel.SallyPaths)
	if err != nil || len(flows) != 1 {
		t.Fatalf("the flows are %v: %v", flows, err)
	}
	for f := range flows {
		_ = c.kernel.SallyPaths.Delete(f)
	}
	if !run(t, c.kernel.SallyCatch, out) {
		t.Error("the reply to the callback is not caught")
	}
}

// Netfilter drops a pod's forged tunnel packets, which the CNI would masquerade as the node's.
func TestTunnelPacketsOfAnyPodAreCaught(t *testing.T) {
	c, caught := loaded(t), steer.NewCaught()
	caught.Pods[addrIn(inet.IPv4, pods, 1)], caught.Pods[addrIn(inet.IPv6, pods, 1)] = steer.Sender{}, steer.Sender{}
	write(t, c, caught, nil)
	for _, family := range inet.Families {
		for port, want := range map[uint16]bool{4792: false, 4793: true, 4794: true} {
			for _, form := range []string{plain, withOptions, first} {
				p := packet{src: addrIn(family, pods, 1), dst: addrIn(family, 0, 10), protocol: unix.IPPROTO_UDP, sport: 7, dport: port}
				if got := run(t, c.kernel.SallyCatch, p.frame(form)); got != (want || family == inet.IPv6 && form == withOptions) {
					t.Errorf("%+v, %s: caught is %t", p, form, got)
				}
			}
		}
	}
}

// A fragment header may follow another extension header. Without the fwmark, such fragments would be caught again and again.
func TestAPacketWithAnExtensionHeaderIsCaughtOnce(t *testing.T) {
	c, caught := loaded(t), steer.NewCaught()
	caught.Pods[addrIn(inet.IPv6, pods, 1)] = steer.Sender{}
	write(t, c, caught, nil)
	frame := packet{src: addrIn(inet.IPv6, pods, 1), dst: addrIn(inet.IPv6, partners, 1), protocol: unix.IPPROTO_FRAGMENT}.frame(withOptions)
	var after, again [64]uint32 // struct __sk_buff
	first, err := c.kernel.SallyCatch.Run(&ebpf.RunOptions{Data: frame, Context: after, ContextOut: &after})
	must(t, err)
	again[markWord] = after[markWord]
	if second, err := c.kernel.SallyCatch.Run(&ebpf.RunOptions{Data: frame, Context: again}); err != nil || first != redirect || second == redirect {
		t.Errorf("the verdicts are %d and %d: %v", first, second, err)
	}
}

const (
	redirect              = 7    // TC_ACT_REDIRECT
	markWord, ingressWord = 2, 9 // of struct __sk_buff
)

// Tailscale gives the packets that it forwards the fwmark 0x40000, which is also that of a DNS response from interface 3.
func TestAnotherProgramsMarkIsNotTakenForADetour(t *testing.T) {
	c := loaded(t)
	caught, owners := onePod("1")
	write(t, c, caught, owners)
	const mark = 0x40000
	must(t, c.kernel.SallyOrigins.Put(uint32(mark), append(binary.NativeEndian.AppendUint32(nil, 3), make([]byte, c.kernel.SallyOrigins.ValueSize()-4)...)))
	frame, _ := datagrams(theCaller)
	for from, goesBack := range map[uint32]bool{0: false, 5: false, 101: true} { // 101 is the inlet of responses
		skb := [10]uint32{markWord: mark, ingressWord: from}
		for _, p := range []*ebpf.Program{c.kernel.SallyCatch, c.kernel.SallyDnsBack} {
			if verdict, err := p.Run(&ebpf.RunOptions{Data: frame, Context: skb}); err != nil || (verdict == redirect) != goesBack {
				t.Errorf("%s, from interface %d: the verdict is %d: %v", p, from, verdict, err)
			}
		}
	}
}

// A response alone does not make its sender a DNS server. Anybody could otherwise have a partner's TCP taken for DNS.
func TestAServerOnAnotherPortIsKnownByItsAnswerToAQuery(t *testing.T) {
	c := loaded(t)
	caught, owners := onePod("1")
	caught.Pods[thePod] = steer.Sender{InspectDNS: true}
	write(t, c, caught, owners)
	message := func(p packet, id uint16, response bool) []byte {
		m := new(dns.Msg).SetQuestion("eu.pay.example.", dns.TypeA)
		m.Id, m.Response = id, response
		text, err := m.Pack()
		must(t, err)
		return append(p.frame(plain)[:14+20+8], text...)
	}
	for i, leaves := range []*ebpf.Program{c.kernel.SallyDnsPod, c.kernel.SallyCatch, c.kernel.SallyDnsOut} {
		port := uint16(8053 + i)
		out := packet{src: thePod, dst: theCaller, protocol: unix.IPPROTO_UDP, sport: 40000, dport: port}
		in := packet{src: theCaller, dst: thePod, protocol: unix.IPPROTO_UDP, sport: port, dport: 40000}
		segment := packet{src: theCaller, dst: thePod, protocol: unix.IPPROTO_TCP, sport: port, dport: 40001, flags: 0x10}.frame(plain)
		run(t, leaves, message(out, 1, false))
		for _, id := range []uint16{2, 1} {
			if !run(t, c.kernel.SallyDnsWire, message(in, id, true)) {
				t.Errorf("%s: response %d is not inspected", leaves, id)
			}
			if got := run(t, c.kernel.SallyDnsWire, segment); got != (id == 1) {
				t.Errorf("%s: after response %d to query 1, that TCP is inspected is %t", leaves, id, got)
			}
		}
	}
}

// Cilium's masquerade changes a source port that is below 32768 or in use.
func TestDNSOverTCPIsInspectedAfterTheMasqueradeChangesItsPort(t *testing.T) {
	c := loaded(t)
	caught, owners := onePod("1")
	caught.Pods[thePod] = steer.Sender{InspectDNS: true}
	write(t, c, caught, owners)
	const syn, ack, sequenceAt, ackAt = 0x02, 0x10, 14 + 20 + 4, 14 + 20 + 8
	opening := packet{src: thePod, dst: theCaller, protocol: unix.IPPROTO_TCP, sport: 20000, dport: 53, flags: syn}.frame(plain)
	binary.BigEndian.PutUint32(opening[sequenceAt:], 0x1234ffff)
	run(t, c.kernel.SallyCatch, opening)
	for _, step := range []struct {
		what      string
		flags     byte
		ack       uint32
		inspected bool
	}{
		{"the pod's SYN-ACK", syn | ack, 0x12350000, true},
		{"the pod's response", ack, 0x12350020, true},
		{"the SYN-ACK of the node's own connection", syn | ack, 7, false},
		{"the node's response", ack, 39, false},
	} {
		segment := packet{src: theCaller, dst: addrIn(inet.IPv4, 0, 1), protocol: unix.IPPROTO_TCP, sport: 53, dport: 62000, flags: step.flags}.frame(plain)
		binary.BigEndian.PutUint32(segment[ackAt:], step.ack)
		if got := run(t, c.kernel.SallyDnsWire, segment); got != step.inspected {
			t.Errorf("%s: inspected is %t", step.what, got)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func idOf(t *testing.T, p *ebpf.Program) ebpf.ProgramID {
	t.Helper()
	info, err := p.Info()
	must(t, err)
	id, _ := info.ID()
	return id
}

// Other software puts its program before Sallyport's, a new process takes over, and Remove leaves only the other's.
func TestTheProgramsStayFirst(t *testing.T) {
	for _, way := range []string{"tcx", "tc filters"} {
		t.Run(way, func(t *testing.T) {
			c := loaded(t)
			if way != "tcx" {
				c.hooks = filters
			}
			if out, err := exec.Command("sh", "-ec", "ip link add eth0 type veth peer name wire; ip addr add 192.0.2.1/24 dev eth0").CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
			eth0, err := netlink.LinkByName("eth0")
			must(t, err)
			egress := tc.Site{Index: eth0.Attrs().Index, Egress: true}
			has := func(when string, want ...ebpf.ProgramID) {
				t.Helper()
				got, err := c.hooks.List(egress)
				if way != "tcx" && len(want) > 1 { // the placeholder is last
					got = got[:len(got)-1]
				}
				if err != nil || !slices.Equal(got, want) {
					t.Fatalf("%s the programs are %v, want %v: %v", when, got, want, err)
				}
			}
			must(t, c.Apply(onePod("1")))
			other, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()}})
			must(t, err)
			defer other.Close()
			if way == "tcx" {
				l, err := link.AttachTCX(link.TCXOptions{Interface: egress.Index, Program: other, Attach: hookOf(egress), Anchor: link.Head()})
				must(t, err)
				defer l.Close()
			} else {
				attrs := netlink.FilterAttrs{LinkIndex: egress.Index, Parent: netlink.HANDLE_MIN_EGRESS, Handle: 2, Priority: 1, Protocol: unix.ETH_P_ALL}
				must(t, netlink.FilterAdd(&netlink.BpfFilter{FilterAttrs: attrs, Fd: other.FD(), Name: "other", DirectAction: true}))
			}
			has("at first", idOf(t, other), idOf(t, c.kernel.SallyCatch))
			displaced := c.Pending()
			must(t, c.relistAndSync())
			has("after a check", idOf(t, c.kernel.SallyCatch), idOf(t, other))
			if len(displaced) != 1 || len(c.Pending()) != 0 {
				t.Errorf("pending before the check: %q, and after it: %q", displaced, c.Pending())
			}

			// The next release has another layout of a map.
			pin := filepath.Join(c.dir, "sally_paths")
			unlike, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: 1})
			must(t, err)
			defer unlike.Close()
			must(t, os.Remove(pin))
			must(t, unlike.Pin(pin))
			next := loadedAt(t, filepath.Dir(c.dir))
			next.hooks = c.hooks
			must(t, next.Apply(onePod("1")))
			has("after a restart", idOf(t, next.kernel.SallyCatch), idOf(t, other))

			must(t, Remove(""))
			has("after the removal", idOf(t, other))
			if _, err := netlink.LinkByName(steer.Inlet); !isMissing(err) {
				t.Errorf("the inlet after the removal: %v", err)
			}
		})
	}
}

// Without tcx, Cilium may first come to a device while the agent is down.
func TestCiliumsFirstFilterComesAfterThePrograms(t *testing.T) {
	c := loaded(t)
	c.hooks = filters
	must(t, netlink.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "eth0"}}))
	eth0, err := netlink.LinkByName("eth0")
	must(t, err)
	egress := tc.Site{Index: eth0.Attrs().Index, Egress: true}
	cilium, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 0), asm.Return()}})
	must(t, err)
	defer cilium.Close()
	tc := func(script string) {
		t.Helper()
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	tc("tc qdisc add dev eth0 clsact; tc filter add dev eth0 egress prio 1 u32 match u32 0 0 classid 1:1")
	if err := c.Apply(onePod("1")); err == nil || !strings.Contains(err.Error(), "u32 filter") {
		t.Errorf("beside a u32 filter: %v", err)
	}
	// A monitor has Cilium's handle at another priority.
	tc("tc filter del dev eth0 egress prio 1; tc filter add dev eth0 egress prio 10 handle 1 bpf bytecode '1,6 0 0 0' classid 1:1")
	must(t, c.Apply(onePod("1")))
	must(t, c.relistAndSync())
	tc("tc filter del dev eth0 egress prio 10")
	attrs := netlink.FilterAttrs{LinkIndex: egress.Index, Parent: netlink.HANDLE_MIN_EGRESS, Handle: 1, Priority: 1, Protocol: unix.ETH_P_ALL}
	must(t, netlink.FilterReplace(&netlink.BpfFilter{FilterAttrs: attrs, Fd: cilium.FD(), Name: "cil_to_netdev-eth0", DirectAction: true}))
	if got, err := c.hooks.List(egress); err != nil || !slices.Equal(got, []ebpf.ProgramID{idOf(t, c.kernel.SallyCatch), idOf(t, cilium)}) {
		t.Errorf("the programs are %v: %v", got, err)
	}
	must(t, Remove(""))
	if got, err := c.hooks.List(egress); err != nil || !slices.Equal(got, []ebpf.ProgramID{idOf(t, cilium)}) {
		t.Errorf("after the removal, the programs are %v: %v", got, err)
	}
}

// Only an error makes the agent block the packets that would leave uncaught.
func TestAnIngressQdiscFailsTheApply(t *testing.T) {
	c := loaded(t)
	c.hooks = filters
	must(t, exec.Command("sh", "-ec", "ip link add eth0 type bridge; tc qdisc add dev eth0 ingress").Run())
	for range 2 {
		if err := c.Apply(onePod("1")); err == nil || !strings.Contains(err.Error(), "clsact") {
			t.Errorf("got %v, want the advice to use clsact; pending: %q", err, c.Pending())
		}
	}
	must(t, exec.Command("sh", "-ec", "tc qdisc del dev eth0 ingress; tc qdisc add dev eth0 clsact").Run())
	must(t, c.Apply(onePod("1")))
	if pending := c.Pending(); pending != nil {
		t.Errorf("with clsact: %q", pending)
	}
}

// Tools that only observe, such as Beyla, attach at the head and pass all packets on. Those must still be caught.
func TestAProgramMovesToTheHeadWithoutAGap(t *testing.T) {
	c := loaded(t)
	must(t, netlink.LinkAdd(&netlink.Bridge{LinkAttrs: netlink.LinkAttrs{Name: "eth0"}}))
	eth0, err := netlink.LinkByName("eth0")
	must(t, err)
	egress := tc.Site{Index: eth0.Attrs().Index, Egress: true}
	must(t, c.Apply(onePod("1")))
	observer, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, -1), asm.Return()}})
	must(t, err)
	defer observer.Close()
	here, err := netns.Get()
	must(t, err)
	defer here.Close()
	id := idOf(t, observer)
	var done atomic.Bool
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer done.Store(true)
	watcher.Go(func() {
		runtime.LockOSThread() // for good: the thread ends with the goroutine
		err := netns.Set(here)
		for err == nil && !done.Load() {
			var there []ebpf.ProgramID
			if there, err = c.hooks.List(egress); errors.Is(err, unix.ENOSPC) {
				err = nil // the list has changed between two system calls
			} else if err == nil && !slices.ContainsFunc(there, func(p ebpf.ProgramID) bool { return p != id }) {
				err = errors.New("no program of Sallyport is attached")
			}
		}
		if err != nil {
			t.Error(err)
		}
	})
	for range 5 {
		l, err := link.AttachTCX(link.TCXOptions{Interface: egress.Index, Program: observer, Attach: hookOf(egress), Anchor: link.Head()})
		must(t, err)
		must(t, errors.Join(c.relistAndSync(), l.Detach(), l.Close()))
	}
}

func TestADirectoryThatIsNoBPFFileSystemIsRefused(t *testing.T) {
	if err := New(t.TempDir(), tunnel.DefaultConfig(), 0, nil).Load(); err == nil || !strings.Contains(err.Error(), "mount -t bpf") {
		t.Errorf("the error is %v", err)
	}
}
