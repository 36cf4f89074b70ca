package wire

import (
	"math"
	"time"
	"unicode/utf8"

	"github.com/fxamacker/cbor/v2"

	"github.com/sallyport/sallyport/election"
)

// received is a Message whose long lists are decoded without reflection, which took a tenth of the CPU time of gateways
// with thirty VIPs. The lists understand only what Encode writes for heartbeats, and leave all else to the library.
type received struct {
	election.Message
	Entries entries `cbor:"7,keyasint"`
	VIPs    names   `cbor:"8,keyasint"`
	// Hints is reserved for facts that safety does not depend on, and is ignored. Releases up to 0.4 refuse the key.
	Hints cbor.RawMessage `cbor:"12,keyasint"`
}

type (
	entries []election.Entry
	names   []string
)

func (e *entries) UnmarshalCBOR(data []byte) error {
	return decodeList(data, (*[]election.Entry)(e), (*reader).entry)
}

func (n *names) UnmarshalCBOR(data []byte) error {
	return decodeList(data, (*[]string)(n), (*reader).text)
}

// decodeList needs well-formed data, which the library has checked.
func decodeList[T any](data []byte, into *[]T, item func(*reader) T) error {
	r := reader{rest: string(data)}
	list := make([]T, r.head(majorArray))
	for i := range list {
		list[i] = item(&r)
	}
	if r.unusual {
		return decoding.Unmarshal(data, into)
	}
	*into = list
	return nil
}

// Major types (RFC 8949, section 3.1).
const majorNumber, majorText, majorArray, majorMap = 0, 3, 4, 5

// reader returns zero values once it has met something unusual.
type reader struct {
	rest    string
	unusual bool
}

// head returns the value of a number, or the length of another item.
func (r *reader) head(major byte) uint64 {
	if r.unusual = r.unusual || r.rest[0]>>5 != major; r.unusual {
		return 0
	}
	value, size := uint64(r.rest[0]&31), 0
	if value >= 24 {
		value, size = 0, 1<<(value-24)
	}
	for i := range size {
		value = value<<8 | uint64(r.rest[1+i])
	}
	r.rest = r.rest[1+size:]
	return value
}

func (r *reader) number(most uint64) uint64 {
	n := r.head(majorNumber)
	r.unusual = r.unusual || n > most
	return n
}

func (r *reader) text() (text string) {
	n := r.head(majorText)
	text, r.rest = r.rest[:n], r.rest[n:]
	r.unusual = r.unusual || !utf8.ValidString(text)
	return text
}

func (r *reader) entry() (e election.Entry) {
	var last uint64
	for range r.head(majorMap) {
		key := r.number(6)
		r.unusual, last = r.unusual || key <= last, key
		switch key {
		case 1:
			e.Kind = election.Kind(r.number(math.MaxUint8))
		case 2:
			e.VIP = r.text()
		case 3:
			e.Term = r.number(math.MaxUint64)
		case 4:
			e.Sent = time.Duration(r.number(math.MaxInt64))
		case 5:
			e.Wait = time.Duration(r.number(math.MaxInt64))
		case 6:
			e.For = r.number(math.MaxUint64)
		}
	}
	return e
}
