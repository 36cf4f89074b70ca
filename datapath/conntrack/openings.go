package conntrack

import (
	"encoding/binary"
	"math"
	"net/netip"
	"slices"

	"golang.org/x/net/bpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/sysctl"
)

// Openings receives the new entries of some sources in zone 0. The events wait in the kernel until Drain, and wake no
// thread. It is not safe for concurrent use, and the zero value has no sources.
type Openings struct {
	listener *Listener // nil without sources
	sources  []netip.Addr
	// proven means that an event has arrived. A kernel may lack events, and a rule may suppress them (CT --ctevents).
	proven bool
}

// Follow sets the sources. Without any, it ends the subscription, so that the kernel builds no events.
func (o *Openings) Follow(sources []netip.Addr) (err error) {
	if len(sources) == 0 {
		o.Close()
	}
	if slices.Equal(sources, o.sources) {
		return nil
	}
	if o.listener == nil {
		if o.listener, err = Listen(0, beginnings); err != nil {
			return err
		}
	}
	inZone := filter(0, beginnings)
	o.sources = sources
	// The filter for some hundred sources may exceed net.core.optmem_max.
	if len(sources) > unix.BPF_MAXINSNS/2 || o.listener.sock.SetFilter(slices.Concat(inZone[:len(inZone)-1], fromAny(sources))) != nil {
		if err = o.listener.sock.SetFilter(inZone); err != nil {
			o.Close()
		}
	}
	return err
}

// Close ends the subscription.
func (o *Openings) Close() {
	if o.listener != nil {
		o.listener.Close()
	}
	*o = Openings{}
}

// mostBatches are more than the socket holds. The limit ends a Drain during a flood.
const mostBatches = 256

// Drain calls see for the entries that were created since the last call, which may include those of other sources. It
// returns false if some may be missing.
func (o *Openings) Drain(see func(*Entry)) (complete bool) {
	if o.listener == nil {
		return false
	}
	complete = o.proven
	for range mostBatches {
		more, err := o.listener.read()
		complete = complete && err == nil
		for i := range o.listener.batch {
			if event := &o.listener.batch[i]; event.Kind == Lost {
				complete = false
			} else {
				o.proven = true
				see(&event.Entry)
			}
		}
		if !more {
			break
		}
	}
	if on, _ := sysctl.Int("net/netfilter/nf_conntrack_events"); on == 0 {
		o.proven = false
	}
	return complete && o.proven
}

// fromAny returns the end of a socket filter. It accepts an event if the last 32 bits of the original source are those of
// one of the sources.
func fromAny(sources []netip.Addr) []bpf.Instruction {
	accept := bpf.RetConstant{Val: math.MaxUint32}
	program := []bpf.Instruction{
		bpf.LoadConstant{Dst: bpf.RegA, Val: unix.NLMSG_HDRLEN + nfgenmsgLen},
		bpf.LoadConstant{Dst: bpf.RegX, Val: ctaTupleOrig}, bpf.LoadExtension{Num: extAttribute},
		bpf.LoadConstant{Dst: bpf.RegX, Val: ctaTupleIP}, bpf.LoadExtension{Num: extNested},
		bpf.StoreScratch{Src: bpf.RegA},
		bpf.LoadConstant{Dst: bpf.RegX, Val: ctaIPv4Src}, bpf.LoadExtension{Num: extNested},
		bpf.JumpIf{Cond: bpf.JumpNotEqual, SkipTrue: 4},
		bpf.LoadScratch{Dst: bpf.RegA},
		bpf.LoadConstant{Dst: bpf.RegX, Val: ctaIPv6Src}, bpf.LoadExtension{Num: extNested},
		bpf.ALUOpConstant{Op: bpf.ALUOpAdd, Val: 12},
		bpf.TAX{}, bpf.LoadIndirect{Off: unix.NLA_HDRLEN, Size: 4},
	}
	for _, source := range sources {
		bytes := source.As16()
		program = append(program, bpf.JumpIf{Cond: bpf.JumpNotEqual, Val: binary.BigEndian.Uint32(bytes[12:]), SkipTrue: 1}, accept)
	}
	return append(program, bpf.RetConstant{})
}
