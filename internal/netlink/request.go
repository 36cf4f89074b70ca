package netlink

import (
	"encoding/binary"

	"golang.org/x/sys/unix"
)

// Request builds consecutive messages in one reusable buffer. At ten thousand new connections a second, an allocation for each
// would keep the garbage collector busy. The values of attributes are written in network byte order, as netfilter wants them.
// Headers are in the host's byte order.
type Request struct {
	b         []byte
	lastStart int // where the last message begins
}

// Bytes returns what was written. The result is valid until the next write.
func (r *Request) Bytes() []byte { return r.b }

// Reset empties the request and keeps its memory.
func (r *Request) Reset() { r.b = r.b[:0] }

// Begin starts a message, which End completes.
func (r *Request) Begin(kind, flags uint16, seq uint32) {
	r.lastStart = len(r.b)
	r.b = append(r.b, 0, 0, 0, 0) // the length, which End fills in
	r.b = binary.NativeEndian.AppendUint16(r.b, kind)
	r.b = binary.NativeEndian.AppendUint16(r.b, flags|unix.NLM_F_REQUEST)
	r.b = binary.NativeEndian.AppendUint32(r.b, seq)
	r.b = append(r.b, 0, 0, 0, 0)
}

// BeginNetfilter is Begin for a message of nfnetlink, which has a struct nfgenmsg before its attributes.
func (r *Request) BeginNetfilter(kind, flags uint16, seq uint32, family uint8) {
	r.Begin(kind, flags, seq)
	r.b = append(r.b, family, unix.NFNETLINK_V0, 0, 0)
}

// End completes the last message.
func (r *Request) End() {
	binary.NativeEndian.PutUint32(r.b[r.lastStart:], uint32(len(r.b)-r.lastStart))
}

// AskForAck sets NLM_F_ACK on the last message.
func (r *Request) AskForAck() {
	flags := r.b[r.lastStart+6:] // nlmsg_flags
	binary.NativeEndian.PutUint16(flags, binary.NativeEndian.Uint16(flags)|unix.NLM_F_ACK)
}

// Append adds bytes that are encoded already.
func (r *Request) Append(encoded ...byte) {
	r.b = append(r.b, encoded...)
	r.pad()
}

// Nest opens a nested attribute, which contains all attributes until Close. Its content must stay below 64 KiB, because its
// length has 16 bits. Pass the result to Close.
func (r *Request) Nest(kind uint16) (at int) {
	at = len(r.b)
	r.head(kind|unix.NLA_F_NESTED, 0)
	return at
}

// Close completes the nested attribute that Nest opened.
func (r *Request) Close(at int) { binary.NativeEndian.PutUint16(r.b[at:], uint16(len(r.b)-at)) }

// Put adds an attribute of bytes.
func (r *Request) Put(kind uint16, value ...byte) {
	r.head(kind, len(value))
	r.Append(value...)
}

// PutRaw adds an attribute of the bytes in a string.
func (r *Request) PutRaw(kind uint16, value string) {
	r.head(kind, len(value))
	r.b = append(r.b, value...)
	r.pad()
}

// PutText adds an attribute of text, which ends in a zero byte.
func (r *Request) PutText(kind uint16, text string) {
	r.head(kind, len(text)+1)
	r.b = append(append(r.b, text...), 0)
	r.pad()
}

// Put16 adds an attribute of 16 bits.
func (r *Request) Put16(kind, value uint16) {
	r.head(kind, 2)
	r.b = append(binary.BigEndian.AppendUint16(r.b, value), 0, 0)
}

// Put32 adds an attribute of 32 bits.
func (r *Request) Put32(kind uint16, value uint32) {
	r.head(kind, 4)
	r.b = binary.BigEndian.AppendUint32(r.b, value)
}

// Put64 adds an attribute of 64 bits.
func (r *Request) Put64(kind uint16, value uint64) {
	r.head(kind, 8)
	r.b = binary.BigEndian.AppendUint64(r.b, value)
}

func (r *Request) head(kind uint16, size int) {
	r.b = binary.NativeEndian.AppendUint16(r.b, uint16(unix.NLA_HDRLEN+size))
	r.b = binary.NativeEndian.AppendUint16(r.b, kind)
}

func (r *Request) pad() {
	for len(r.b)%4 != 0 {
		r.b = append(r.b, 0)
	}
}
