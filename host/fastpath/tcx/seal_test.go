package tcx

import (
	"bytes"
	"errors"
	"net/netip"
	"slices"
	"testing"
	"testing/cryptotest"

	"github.com/sallyport/sallyport/e2e/await"

	"github.com/cilium/ebpf"
)

// Whatever a program reads of an element that another key was given meanwhile, it does not use.
func TestWhatIsHalfAnothersIsNotUsed(t *testing.T) {
	p, c := openGateway(t)
	out, home := p.program(t, "sally_from_wire"), p.program(t, "sally_replies")
	in := check(packet(change{}))
	inside, outside := keyOf(c.Protocol, c.Pod, c.Partner), keyOf(c.Protocol, c.VIP, c.Partner)
	verdicts := func() (int32, int32) {
		there, _ := ran(t, out, wrap(in, func([]byte) {}))
		back, _ := ran(t, home, reversed(in))
		return there, back
	}
	p.lend(t, c, same[*half], same[*half])
	var o half
	var h half
	if err := errors.Join(p.kernel.SallyOut.Lookup(inside, &o), p.kernel.SallyHome.Lookup(outside, &h)); err != nil {
		t.Fatal(err)
	}
	put := func(o half, h half) {
		t.Helper()
		if err := errors.Join(p.kernel.SallyOut.Put(inside, o), p.kernel.SallyHome.Put(outside, h)); err != nil {
			t.Fatal(err)
		}
	}
	if there, back := verdicts(); there != taken || back != taken {
		t.Fatalf("out %d, home %d before anything changed", there, back)
	}
	for what, change := range map[string]func(*half, *half){
		"the address": func(o *half, h *half) { o.Addr[15]++; h.Addr[15]++ },
		"the port":    func(o *half, h *half) { o.Port[1]++; h.Port[1]++ },
		"the sum":     func(o *half, h *half) { o.ChecksumDelta++; h.ChecksumDelta++ },
		"the counter": func(o *half, h *half) { o.Counter++; h.Counter++ },
		"the VIP": func(o *half, h *half) {
			o.Counter, o.VIPIndex, h.Counter, h.VIPIndex = o.VIPIndex, o.Counter, h.VIPIndex, h.Counter
		},
		"the far end":    func(o *half, h *half) { o.Seal++; h.RemoteEnd[15]++ },
		"the near end":   func(o *half, h *half) { o.Seal--; h.LocalEnd[15]++ },
		"an exchange":    func(o *half, h *half) { o.Port[0]++; o.Port[1]--; h.Port[0]++; h.Port[1]-- },
		"another's seal": func(o *half, h *half) { o.Seal, h.Seal = h.Seal, o.Seal },
	} {
		o, h := o, h
		change(&o, &h)
		put(o, h)
		if there, back := verdicts(); there != goOn || back != goOn {
			t.Errorf("%s: out %d, home %d", what, there, back)
		}
	}
	// All of another connection's.
	b := c
	b.Pod, b.VIP = netip.AddrPortFrom(netip.MustParseAddr("10.9.0.3"), 4711), netip.AddrPortFrom(theVIP, 0x7777)
	p.lend(t, b, same[*half], same[*half])
	if err := errors.Join(p.kernel.SallyOut.Lookup(keyOf(17, b.Pod, b.Partner), &o), p.kernel.SallyHome.Lookup(keyOf(17, b.VIP, b.Partner), &h)); err != nil {
		t.Fatal(err)
	}
	put(o, h)
	if there, back := verdicts(); there != goOn || back != goOn {
		t.Errorf("another connection: out %d, home %d", there, back)
	}
}

// The kernel does give elements away while they are read.
func TestAnElementThatIsGivenAwayWhileItIsRead(t *testing.T) {
	p, c := openGateway(t)
	prog := p.program(t, "sally_from_wire")
	b := c
	b.Pod, b.VIP = netip.AddrPortFrom(netip.MustParseAddr("10.9.0.3"), 4711), netip.AddrPortFrom(theVIP, 0x7777)
	keys, values := []key{keyOf(17, c.Pod, c.Partner), keyOf(17, b.Pod, b.Partner)}, make([]half, 2)
	for i, each := range []Translation{c, b} {
		p.lend(t, each, same[*half], same[*half])
		if err := p.kernel.SallyOut.Lookup(keys[i], &values[i]); err != nil {
			t.Fatal(err)
		}
	}
	stop, stopped := make(chan struct{}), make(chan error)
	go func() {
		var err error
		for i := 0; err == nil || errors.Is(err, ebpf.ErrKeyNotExist); i++ {
			select {
			case <-stop:
				stopped <- nil
				return
			default:
			}
			_ = p.kernel.SallyOut.Delete(keys[i%2])
			err = p.kernel.SallyOut.Put(keys[1-i%2], values[1-i%2])
		}
		stopped <- err
	}()
	in := wrap(check(packet(change{})), func([]byte) {})
	var asItself, asAnother int
	for range 50_000 {
		verdict, frame := ran(t, prog, in)
		switch port := [2]byte(frame[34:36]); {
		case verdict == goOn:
		case port == values[0].Port:
			asItself++
		default:
			asAnother++
		}
	}
	close(stop)
	if err := await.From(t, stopped); err != nil || asItself == 0 || asAnother > 0 {
		t.Errorf("%v; of 50000 packets %d left as they should, %d with another's port", err, asItself, asAnother)
	}
}

func TestAFlowThatIsHalfAnothersIsNotUsed(t *testing.T) {
	p, pod := open(t)
	if err := p.Apply(state(pod)); err != nil {
		t.Fatal(err)
	}
	wire := programOf(t, p.links, "sally_from_wire")
	reply := packet(change{ip: func(ip []byte) { copy(ip[12:], partner.AsSlice()); copy(ip[16:], podAddr.AsSlice()) }})
	copy(reply[34:], aFlow.DstPort[:])
	copy(reply[36:], aFlow.SrcPort[:])
	reply = wrap(reply, func(outer []byte) {
		copy(outer[26:], theVIP.AsSlice())
		copy(outer[30:], nodeIP.AsSlice())
	})
	toPodHeader := append(append(slices.Clone(podMAC), hostMAC...), 8, 0)
	for _, c := range []struct {
		what    string
		change  func(*flow)
		out, in bool
	}{
		{"nothing", func(*flow) {}, true, true},
		{"the far end", func(f *flow) { f.RemoteEnd[15]++ }, false, true},
		{"the near end", func(f *flow) { f.LocalEnd[15]++ }, false, true},
		{"the interface", func(f *flow) { f.Interface++ }, false, false},
		{"the frame's first half", func(f *flow) { f.Ethernet[0]++ }, true, false},
		{"the frame's second half", func(f *flow) { f.Ethernet[11]++ }, true, false},
		{"another flow's way", func(f *flow) { f.EndsSeal = p.seal.way(key{Protocol: 6}, *f) }, false, true},
		{"another pod's home", func(f *flow) { f.PodSeal = p.seal.home(key{Src: netip.MustParseAddr("10.9.0.3").As16()}, *f) }, true, false},
	} {
		p.put(t, aFlow, pod, func(*flow) {})
		var f flow
		if err := p.kernel.SallyFlows.Lookup(aFlow, &f); err != nil {
			t.Fatal(err)
		}
		c.change(&f)
		if err := p.kernel.SallyFlows.Put(aFlow, f); err != nil {
			t.Fatal(err)
		}
		if verdict, frame := ran(t, wire, reply); (verdict == taken) != c.in || !c.in && verdict != goOn || c.in && !bytes.Equal(frame[:14], toPodHeader) {
			t.Errorf("%s: verdict %d on the way in, frame % x", c.what, verdict, frame[:14])
		}
		if verdict, _ := p.through(t, packet(change{}), pod); (verdict == taken) != c.out || !c.out && verdict != goOn {
			t.Errorf("%s: verdict %d on the way out", c.what, verdict)
		}
	}
	// What the pod's interface says of a flow that it has not seen yet is sealed.
	p.put(t, aFlow, pod, func(f *flow) { f.Interface, f.Ethernet = 0, [14]byte{} })
	var f flow
	if verdict, _ := p.through(t, packet(change{}), pod); verdict != goOn || p.kernel.SallyFlows.Lookup(aFlow, &f) != nil ||
		f.Interface != uint32(pod) || f.Ethernet != [14]byte(toPodHeader) || f.PodSeal != p.seal.home(aFlow, f) {
		t.Errorf("verdict %d, and it wrote %+v", verdict, f)
	}
}

// home and way are what the seals of a flow are to be, which only programs write.
func (s seal) home(k key, f flow) uint64 { return s.of(k, binaryOf(f)[56:80]) }
func (s seal) way(k key, f flow) uint64  { return s.of(k, binaryOf(f)[8:40]) }

// With the agent's tc_index, a gateway would take that agent's packets for its own, and count none of their connections.
func TestAgentsAndGatewaysNeverShareATCIndex(t *testing.T) {
	gateway, _ := openGateway(t)
	front := gateway.GatewayConfig()
	for seed := range uint64(4) {
		cryptotest.SetGlobalRandom(t, seed)
		agent, err := Open(front.Device)
		opened(t, err)
		cryptotest.SetGlobalRandom(t, seed)
		twin, err := OpenGateway(front, gateway.leases)
		opened(t, errors.Join(err, agent.Close()))
		opened(t, twin.Close())
		if agent.seal>>16 != twin.seal>>16 {
			t.Fatalf("the seals %#x and %#x are not from the same random bytes", agent.seal, twin.seal)
		}
		if uint16(agent.seal<<5) == uint16(twin.seal<<5) {
			t.Errorf("the agent and the gateway both have the tc_index %#x", uint16(agent.seal<<5))
		}
	}
}
