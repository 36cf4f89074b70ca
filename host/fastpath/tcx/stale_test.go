package tcx

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/cilium/ebpf/ringbuf"
)

// checkReports sends a pod's segments, and compares the reports that they cause.
func checkReports(t *testing.T, ring *ringbuf.Reader, send func(frame []byte)) {
	t.Helper()
	const stride, ack, rst = 1 << 28, 0x10, 0x04
	first := uint32(0xf8000001) // the sequence numbers wrap around
	for _, c := range []struct {
		what  string
		flags byte
		ack   uint32
		want  []Stale
	}{
		{"the first segment", ack, first, nil},
		{"less than a stride", ack, first + stride - 1, nil},
		{"a stride", ack, first + stride, []Stale{{Flow: aFlow.flow()}}},
		{"a reordered segment", ack, first + stride - 5000, nil},
		{"a second stride", ack, first + 2*stride, []Stale{{Flow: aFlow.flow()}}},
		{"an RST", rst, 0, []Stale{{Flow: aFlow.flow(), Reset: true}}},
		{"an RST of an unknown flow", rst, 0, nil},
	} {
		frame := packet(change{flags: c.flags})
		binary.BigEndian.PutUint32(frame[ether+ipv4+8:], c.ack)
		send(frame)
		var got []Stale
		for ring.AvailableBytes() > 0 {
			s, err := readStale(ring)
			if err != nil {
				t.Fatal(err)
			}
			got = append(got, s)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: the reports are %v, want %v", c.what, got, c.want)
		}
	}
}

func TestANodeReportsStaleEntries(t *testing.T) {
	p, pod := open(t)
	overTCP := aFlow
	overTCP.Protocol = tcpProtocol
	p.put(t, overTCP, pod, func(*flow) {})
	checkReports(t, p.stale, func(frame []byte) { p.through(t, frame, pod) })
}

func TestAGatewayReportsStaleEntries(t *testing.T) {
	p, c := openGateway(t)
	c.Protocol = tcpProtocol
	p.lend(t, c, same[*half], same[*half])
	checkReports(t, p.stale, func(frame []byte) { ran(t, p.kernel.SallyFromWire, wrap(frame, func([]byte) {})) })
}
