package nfqueue

import (
	"bytes"
	"context"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/sallyport/sallyport/agent/fqdn/inspector"
	"github.com/sallyport/sallyport/internal/checksum"
)

// segment returns a TCP segment from 10.96.0.10:53 to a pod.
func segment(seq uint32, flags byte, payload []byte) []byte {
	raw := make([]byte, ipv4Header+tcpHeader)
	raw[0], raw[9] = 0x45, unix.IPPROTO_TCP
	copy(raw[12:], []byte{10, 96, 0, 10, 10, 244, 1, 10, 0, 53, 0x9c, 0x40})
	be.PutUint32(raw[ipv4Header+4:], seq)
	raw[ipv4Header+12], raw[ipv4Header+flagsAt] = 5<<4, flags
	p, _ := parsePacket(raw)
	return p.withPayload(payload)
}

func response(name string, addrs int) []byte {
	m := new(dns.Msg).SetQuestion(name, dns.TypeA)
	m.Id, m.Response, m.Compress = 1, true, true
	for i := range addrs {
		m.Answer = append(m.Answer, &dns.A{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeA, Class: dns.ClassINET}, A: []byte{198, 51, 100, byte(i)}})
	}
	wire, _ := m.Pack()
	return wire
}

func framed(message []byte) []byte {
	return append(be.AppendUint16(nil, uint16(len(message))), message...)
}

// listener replaces the responses for bad.example by one without addresses.
func listener() *Listener {
	return &Listener{Inspect: func(_ context.Context, _, _ netip.Addr, message []byte) inspector.Verdict {
		if bytes.Contains(message, []byte("\x03bad")) {
			return inspector.Verdict{Replacement: response("bad.example.", 0), Unsafe: true}
		}
		return inspector.Verdict{}
	}}
}

// pass returns the packet that the pod receives, if any.
func pass(l *Listener, raw []byte) (p packet, delivered bool) {
	l.receive(raw)(context.Background(), func(accept bool, replacement []byte) {
		if replacement != nil {
			raw = replacement
		}
		p, _ = parsePacket(raw)
		delivered = accept
	})
	return p, delivered
}

func isReset(p packet) bool { return p.raw[p.transport+flagsAt]&flagRST != 0 }

// However the server's stream is cut, reordered and retransmitted, the pod reads the safe responses unchanged, and an
// unsafe one replaced or not at all.
func TestThePodNeverReadsAnUnsafeResponse(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var sent, want []byte
		unsafe := false
		for range rapid.IntRange(1, 4).Draw(t, "responses") {
			name := rapid.SampledFrom([]string{"good.example.", "good.example.", "bad.example."}).Draw(t, "name")
			message := response(name, rapid.IntRange(1, 5).Draw(t, "addresses"))
			sent = append(sent, framed(message)...)
			if name == "bad.example." {
				message, unsafe = pad(response(name, 0), len(message)), true
				if m := new(dns.Msg); m.Unpack(message) != nil || len(m.Answer) > 0 || len(m.Extra) != 1 {
					t.Fatalf("the padded response is %v", m)
				}
			}
			want = append(want, framed(message)...)
		}
		l, isn := listener(), rapid.SampledFrom([]uint32{7, 1<<31 - 20, 1<<32 - 20}).Draw(t, "isn")
		pass(l, segment(isn, flagSYN|flagACK, nil))
		var read []byte
		for len(read) < len(sent) {
			from := min(max(0, len(read)+rapid.SampledFrom([]int{0, 0, 0, -200, -30, -1, 1, 30}).Draw(t, "offset")), len(sent)-1)
			to := min(len(sent), from+rapid.SampledFrom([]int{1000, 1, 2, 13, 60}).Draw(t, "size"))
			p, delivered := pass(l, segment(isn+1+uint32(from), flagACK, sent[from:to]))
			switch {
			case !delivered && from <= len(read):
				t.Fatal("a segment in order is dropped")
			case !delivered:
			case isReset(p) && !unsafe:
				t.Fatal("a safe stream is reset")
			case isReset(p):
				return
			case from > len(read):
				t.Fatal("a segment is delivered before an earlier one was inspected")
			default:
				read = append(read, p.payload()[min(len(read)-from, to-from):]...)
				if !bytes.Equal(p.payload(), read[from:to]) {
					t.Fatal("a retransmission has other bytes")
				}
			}
		}
		if !bytes.Equal(read, want) {
			t.Fatalf("the pod reads %x, want %x", read, want)
		}
	})
}

func TestAConnectionFromBeforeARestartIsJoinedAtAResponse(t *testing.T) {
	bad := framed(response("bad.example.", 3))
	if p, _ := pass(listener(), segment(100, flagACK, bad)); isReset(p) || bytes.Equal(p.payload(), bad) {
		t.Error("a whole response is not replaced")
	}
	if p, _ := pass(listener(), segment(100, flagACK, bad[20:])); !isReset(p) {
		t.Error("the rest of a response is delivered without inspection")
	}
}

func TestBytesBeforeTheInspectedOnesResetTheConnection(t *testing.T) {
	bad, good := framed(response("bad.example.", 3)), framed(response("good.example.", 3))
	joined := listener() // the first of two responses was lost
	pass(joined, segment(100+uint32(len(bad)), flagACK, good))
	forgetful := listener() // the replacement of the first response is forgotten
	for i := range uint32(maxPatches + 1) {
		pass(forgetful, segment(100+i*uint32(len(bad)), flagACK, bad))
	}
	for _, l := range []*Listener{joined, forgetful} {
		if p, _ := pass(l, segment(100, flagACK, bad)); !isReset(p) {
			t.Error("the retransmission is delivered without inspection")
		}
	}
}

func TestPipelinedResponsesWaitTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &Listener{Inspect: func(context.Context, netip.Addr, netip.Addr, []byte) inspector.Verdict {
			time.Sleep(time.Second)
			return inspector.Verdict{}
		}}
		two, began := bytes.Repeat(framed(response("good.example.", 1)), 2), time.Now()
		var order []int
		var all sync.WaitGroup
		for i := range 3 {
			judge := l.receive(segment(uint32(i*len(two)), flagACK, two))
			all.Go(func() { judge(t.Context(), func(bool, []byte) { order = append(order, i) }) })
		}
		if all.Wait(); time.Since(began) != time.Second || !slices.Equal(order, []int{0, 1, 2}) {
			t.Errorf("the segments passed in the order %v, after %v", order, time.Since(began))
		}
	})
}

func TestAPodHasALimitedNumberOfStreams(t *testing.T) {
	l := listener()
	for port := range 2 * mostStreamsOfPod {
		raw := segment(1, flagSYN|flagACK, nil)
		be.PutUint16(raw[ipv4Header+2:], uint16(port))
		pass(l, raw)
	}
	if n := len(l.streams.ofPod[netip.MustParseAddr("10.244.1.10")]); n != mostStreamsOfPod {
		t.Errorf("%d streams", n)
	}
}

// Whatever comes, a packet with another payload has the right lengths and checksums.
func FuzzPacket(f *testing.F) {
	f.Add(segment(1, flagACK, framed(response("bad.example.", 2))))
	f.Add(slices.Concat([]byte{0x60, 0, 0, 0, 0, 16, unix.IPPROTO_DSTOPTS, 64}, make([]byte, 32), []byte{unix.IPPROTO_UDP, 0, 1, 4, 0, 0, 0, 0}, make([]byte, 8)))
	f.Fuzz(func(t *testing.T, raw []byte) {
		pass(listener(), raw)
		p, ok := parsePacket(raw)
		if !ok {
			return
		}
		again, ok := parsePacket(p.withPayload([]byte("odd")))
		if !ok || string(again.payload()) != "odd" {
			t.Fatalf("%x", again.raw)
		}
		transport := again.raw[again.transport:]
		summed := slices.Concat(p.src.Addr().AsSlice(), p.dst.Addr().AsSlice(), []byte{0, p.protocol, 0, byte(len(transport))}, transport)
		if checksum.Of(summed) != 0 || p.src.Addr().Is4() && checksum.Of(again.raw[:again.transport]) != 0 {
			t.Errorf("wrong checksum in %x", again.raw)
		}
	})
}
