package flows

import (
	"bytes"
	"compress/flate"
	"encoding/binary"
	"fmt"
	"io"
	"net/netip"
)

// This file has the wire format of conntrack replication. A message's head has one byte each for version, kind and packing (plain
// or deflate), and eight bytes each for the election's term and the sequence number. The body is either a standby's Hello, or a
// list of changes to conntrack entries. It is compressed if that makes it shorter.
const (
	headLen = 3 + 8 + 8
	plain   = 0
	deflate = 1
	// minPackedBody is the smallest body worth compressing, several flows long. A single flow would only grow.
	minPackedBody = 128
	// maxBody is the size of MaxChanges changes of the largest kind, an inbound IPv6 connection (callback). Such a change has op
	// and protocol (2 bytes), two addresses (2*16), two ports (4), SNAT port, state, status and mark (8), and the pod's address
	// (16) and port (2).
	maxBody = MaxChanges * (2 + 2*16 + 4 + 8 + 16 + 2)
)

// packer has the reusable buffers for encoding. Its flate.Writer takes over a megabyte, so it is created only when a
// message is compressed.
type packer struct {
	plain  []byte
	packed bytes.Buffer
	w      *flate.Writer
}

// packers is the free list. A sync.Pool would be emptied by every second garbage collection, and allocating a new
// writer would trigger the next one.
var packers = make(chan *packer, 2)

func takePacker() *packer {
	select {
	case p := <-packers:
		return p
	default:
		return new(packer)
	}
}

func (p *packer) putBack() {
	select {
	case packers <- p:
	default:
	}
}

// reset begins a packed message with head.
func (p *packer) reset(head []byte) {
	p.packed.Reset()
	p.packed.Write(head)
	if p.w != nil {
		p.w.Reset(&p.packed)
		return
	}
	w, err := flate.NewWriter(&p.packed, flate.BestSpeed)
	if err != nil {
		panic(err) // the level is a constant
	}
	p.w = w
}

// Encode returns the bytes of a message. Equal messages have equal bytes.
func Encode(m Message) []byte {
	p := takePacker()
	defer p.putBack()
	p.plain = m.appendTo(p.plain[:0])
	if len(p.plain)-headLen < minPackedBody || m.Kind == Hello {
		return bytes.Clone(p.plain)
	}
	p.reset(p.plain[:headLen])
	_, _ = p.w.Write(p.plain[headLen:]) // writing to memory cannot fail
	_ = p.w.Close()
	if p.packed.Len() >= len(p.plain) {
		return bytes.Clone(p.plain)
	}
	p.packed.Bytes()[2] = deflate
	return bytes.Clone(p.packed.Bytes())
}

func (m *Message) appendTo(out []byte) []byte {
	out = append(out, Version, byte(m.Kind), plain)
	out = binary.BigEndian.AppendUint64(out, m.Term)
	out = binary.BigEndian.AppendUint64(out, m.Seq)
	// A Hello has two strings, each after a length byte. Have then says up to which batch the standby has the changes, and Exact
	// whether its table has nothing beyond that batch.
	if m.Kind == Hello {
		for _, s := range []string{m.Name, m.VIP} {
			s = s[:min(len(s), maxName)]
			out = append(append(out, byte(len(s))), s...)
		}
		out = binary.BigEndian.AppendUint64(out, m.Have.Term)
		out = binary.BigEndian.AppendUint64(out, m.Have.Seq)
		if m.Exact {
			return append(out, 1)
		}
		return append(out, 0)
	}
	for i := range m.Changes {
		out = appendChange(out, &m.Changes[i])
	}
	return out
}

// Decoder decodes one message after another into the same memory.
type Decoder struct {
	changes []Change
	packed  bytes.Reader
	inflate io.ReadCloser
	body    bytes.Buffer
}

// Decode parses a message, and refuses a malformed one. The message's Changes are valid only until the next call.
func (d *Decoder) Decode(b []byte) (Message, error) {
	switch {
	case len(b) < headLen:
		return Message{}, errShort
	case len(b) > MaxFrame:
		return Message{}, errLong
	case b[0] != Version:
		return Message{}, errVersion
	}
	m := Message{Kind: Kind(b[1]), Term: binary.BigEndian.Uint64(b[3:]), Seq: binary.BigEndian.Uint64(b[11:])}
	if m.Kind < Hello || m.Kind > Resume {
		return Message{}, errKind
	}
	body, err := d.unpack(b[2], b[headLen:])
	if err != nil {
		return Message{}, err
	}
	switch m.Kind {
	case Hello:
		for _, s := range []*string{&m.Name, &m.VIP} {
			if len(body) == 0 || len(body) < 1+int(body[0]) {
				return Message{}, errShort
			}
			*s, body = string(body[1:1+int(body[0])]), body[1+int(body[0]):]
		}
		if len(body) < 17 { // Have and Exact
			return Message{}, errShort
		}
		m.Have = Position{Term: binary.BigEndian.Uint64(body), Seq: binary.BigEndian.Uint64(body[8:])}
		if m.Exact = body[16] == 1; !m.Exact && body[16] != 0 {
			return Message{}, errKind
		}
		body = body[17:]
	case Snapshot, Changes:
		d.changes = d.changes[:0]
		for len(body) > 0 && len(d.changes) < MaxChanges {
			var c Change
			if c, body, err = decodeChange(body); err != nil {
				return Message{}, err
			}
			d.changes = append(d.changes, c)
		}
		m.Changes = d.changes
	}
	if len(body) > 0 {
		return Message{}, errLong
	}
	return m, nil
}

func (d *Decoder) unpack(packing byte, body []byte) ([]byte, error) {
	switch packing {
	case plain:
		return body, nil
	case deflate:
		d.packed.Reset(body)
		if d.inflate == nil {
			d.inflate = flate.NewReader(&d.packed)
		} else if err := d.inflate.(flate.Resetter).Reset(&d.packed, nil); err != nil {
			return nil, fmt.Errorf("unpack message: %w", err)
		}
		d.body.Reset()
		// A longer body is truncated, and Decode then refuses it.
		if _, err := d.body.ReadFrom(io.LimitReader(d.inflate, maxBody+1)); err != nil {
			return nil, fmt.Errorf("unpack message: %w", err)
		}
		return d.body.Bytes(), nil
	}
	return nil, errKind
}

// Bits of a change's first byte, beside its op.
const (
	flagIPv6     = 0x80
	flagCallback = 0x40 // an inbound connection: the pod's address and port follow
	flagBlock    = 0x20 // SNATed to one of the VIP's further egress IPs: that address follows
)

// appendChange writes op and flags in one byte, then protocol, addresses and ports. Except for a Delete, the SNAT port, state,
// status and mark follow, and then the address that a flag announces.
func appendChange(out []byte, c *Change) []byte {
	f := &c.Flow
	kind, callback := byte(c.Op), c.Op != Delete && f.Callback()
	if f.Src.Is6() {
		kind |= flagIPv6
	}
	if callback {
		kind |= flagCallback
	}
	if c.Op != Delete && f.OfBlock() {
		kind |= flagBlock
	}
	out = append(out, kind, f.Protocol)
	out = appendAddr(appendAddr(out, f.Src), f.Dst)
	out = binary.BigEndian.AppendUint16(out, f.SrcPort)
	out = binary.BigEndian.AppendUint16(out, f.DstPort)
	if c.Op == Delete {
		return out
	}
	out = binary.BigEndian.AppendUint16(out, f.Port)
	out = append(out, f.State, f.Status)
	out = binary.BigEndian.AppendUint32(out, f.Mark)
	if callback {
		out = binary.BigEndian.AppendUint16(appendAddr(out, f.To.Addr()), f.To.Port())
	}
	if kind&flagBlock != 0 {
		out = appendAddr(out, f.BlockAddr)
	}
	return out
}

func appendAddr(out []byte, a netip.Addr) []byte {
	if a.Is4() {
		b := a.As4()
		return append(out, b[:]...)
	}
	b := a.As16()
	return append(out, b[:]...)
}

// decodeChange decodes the first change in b, as appendChange wrote it, and returns the rest of b.
func decodeChange(b []byte) (Change, []byte, error) {
	op, callback, addrLen := Op(b[0]&^(flagIPv6|flagCallback|flagBlock)), b[0]&flagCallback != 0, 4
	if b[0]&flagIPv6 != 0 {
		addrLen = 16
	}
	size := 2 + 2*addrLen + 4
	if op != Delete {
		size += 8
	}
	if callback {
		size += addrLen + 2
	}
	inBlock := b[0]&flagBlock != 0
	if inBlock {
		size += addrLen
	}
	isKnown := op >= Put && op <= Replace
	deleteHasFlags := op == Delete && (callback || inBlock)
	flagsConflict := callback && inBlock
	if !isKnown || deleteHasFlags || flagsConflict {
		return Change{}, nil, errFlow
	}
	if len(b) < size {
		return Change{}, nil, errShort
	}
	c := Change{Op: op}
	c.Flow.Protocol = b[1]
	c.Flow.Src, _ = netip.AddrFromSlice(b[2 : 2+addrLen])
	c.Flow.Dst, _ = netip.AddrFromSlice(b[2+addrLen : 2+2*addrLen])
	ports := b[2+2*addrLen:]
	c.Flow.SrcPort, c.Flow.DstPort = binary.BigEndian.Uint16(ports), binary.BigEndian.Uint16(ports[2:])
	if op != Delete {
		c.Flow.Port, c.Flow.State, c.Flow.Status = binary.BigEndian.Uint16(ports[4:]), ports[6], ports[7]
		c.Flow.Mark = binary.BigEndian.Uint32(ports[8:])
	}
	if callback {
		to, _ := netip.AddrFromSlice(ports[12 : 12+addrLen])
		c.Flow.To = netip.AddrPortFrom(to, binary.BigEndian.Uint16(ports[12+addrLen:]))
	}
	if inBlock {
		c.Flow.BlockAddr, _ = netip.AddrFromSlice(b[size-addrLen : size])
	}
	return c, b[size:], nil
}
