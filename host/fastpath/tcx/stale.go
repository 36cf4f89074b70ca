package tcx

import (
	"encoding/binary"
	"errors"
	"fmt"
	"os"

	"github.com/cilium/ebpf/ringbuf"
)

// Stale reports a TCP connection on the fast path whose conntrack entry is out of date, because conntrack has not seen its
// packets. The agent or gateway must correct the entry. Flow is one of the entry's two tuples.
type Stale struct {
	Flow
	// Reset means that an RST has passed. Otherwise conntrack's idea of the TCP window is out of date: the sequence numbers have
	// moved on, or the BPF programs have stopped following them.
	Reset bool
}

// Stale waits for the next report. It returns os.ErrClosed after Close.
func (p *NodePath) Stale() (Stale, error) { return readStale(p.stale) }

// Stale waits for the next report. It returns os.ErrClosed after Close.
func (p *Gateway) Stale() (Stale, error) { return readStale(p.stale) }

func readStale(ring *ringbuf.Reader) (Stale, error) {
	var event struct { // struct stale of stale.h
		Key          key
		Reply, Reset uint32
	}
	if err := read(ring, &event); err != nil {
		return Stale{}, err
	}
	f := event.Key.flow()
	if event.Reply != 0 { // conntrack knows the flow by the opposite direction
		f.Src, f.Dst = f.Dst, f.Src
	}
	return Stale{Flow: f, Reset: event.Reset != 0}, nil
}

// read waits for the next record of a ring buffer, and decodes it. It returns os.ErrClosed if the ring is closed.
func read(ring *ringbuf.Reader, into any) error {
	r, err := ring.Read()
	if errors.Is(err, ringbuf.ErrClosed) {
		return os.ErrClosed
	}
	if err == nil {
		_, err = binary.Decode(r.RawSample, binary.NativeEndian, into)
	}
	if err != nil {
		return fmt.Errorf("read a report of the BPF programs: %w", err)
	}
	return nil
}
