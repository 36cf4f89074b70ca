package conntrack

import (
	"encoding/binary"

	"golang.org/x/sys/unix"
)

// request builds consecutive netlink messages in one reusable buffer. At ten thousand new connections a second, an
// allocation for each would keep the garbage collector busy.
type request struct {
	b         []byte
	lastStart int // where the last message begins
}

// begin appends the netlink and nfnetlink headers of a new message.
func (r *request) begin(kind, flags uint16, seq uint32, family uint8) {
	r.lastStart = len(r.b)
	r.b = append(r.b, 0, 0, 0, 0) // the length, which end fills in
	r.b = binary.NativeEndian.AppendUint16(r.b, kind)
	r.b = binary.NativeEndian.AppendUint16(r.b, flags|unix.NLM_F_REQUEST)
	r.b = binary.NativeEndian.AppendUint32(r.b, seq)
	r.b = append(r.b, 0, 0, 0, 0)
	r.b = append(r.b, family, unix.NFNETLINK_V0, 0, 0)
}

func (r *request) end() {
	binary.NativeEndian.PutUint32(r.b[r.lastStart:], uint32(len(r.b)-r.lastStart))
}

// askForAck sets NLM_F_ACK on the last message.
func (r *request) askForAck() {
	flags := r.b[r.lastStart+6:]
	binary.NativeEndian.PutUint16(flags, binary.NativeEndian.Uint16(flags)|unix.NLM_F_ACK)
}

// nest opens a nested attribute, which contains all attributes until close.
func (r *request) nest(kind uint16) (at int) {
	at = len(r.b)
	r.head(kind|unix.NLA_F_NESTED, 0)
	return at
}

func (r *request) close(at int) { binary.NativeEndian.PutUint16(r.b[at:], uint16(len(r.b)-at)) }

func (r *request) head(kind uint16, size int) {
	r.b = binary.NativeEndian.AppendUint16(r.b, uint16(attrHeader+size))
	r.b = binary.NativeEndian.AppendUint16(r.b, kind)
}

func (r *request) put8(kind uint16, values ...byte) {
	r.head(kind, len(values))
	r.b = append(r.b, values...)
	for len(r.b)%4 != 0 { // netlink aligns messages and attributes to four bytes
		r.b = append(r.b, 0)
	}
}

func (r *request) put16(kind, value uint16) {
	r.head(kind, 2)
	r.b = append(binary.BigEndian.AppendUint16(r.b, value), 0, 0)
}

func (r *request) put32(kind uint16, value uint32) {
	r.head(kind, 4)
	r.b = binary.BigEndian.AppendUint32(r.b, value)
}
