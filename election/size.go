package election

import "cmp"

// This file estimates encoded sizes, so that the election's messages can be split to fit into one UDP datagram each.

// datagramRoom is how many bytes a datagram of 1,400 bytes has for names and entries. The rest is for the encryption, the
// gossip's frame and the other fields of a Message.
const datagramRoom = 1240

// room returns how many bytes a message has for entries and VIPs. It subtracts the names of the voters (seats), and the
// sender's name twice: that is both in the Message and in the gossip's frame.
func (m *Machine) room() int {
	return datagramRoom - 2*len(m.cfg.ID) - sizeOf(m.members.seats, textSize) - m.hints().size()
}

// fitting returns how many of the first items fit into room bytes: at least one if there is one, and no more than most.
func fitting[T any](items []T, most, room int, size func(T) int) int {
	for n, item := range items {
		if room -= size(item); n == most || (room < 0 && n > 0) {
			return n
		}
	}
	return len(items)
}

func sizeOf[T any](items []T, size func(T) int) (sum int) {
	for _, item := range items {
		sum += size(item)
	}
	return sum
}

// textSize returns the most bytes that a name takes in CBOR.
func textSize(name string) int { return 2 + len(name) }

// size returns the most bytes that the entry takes in CBOR.
func (e Entry) size() int {
	// fixed covers the CBOR map's header, the kind, the VIP's key, and a term of up to 32 bits with its key. number covers one
	// key and a value of up to 64 bits.
	const fixed, number = 10, 10
	size := fixed + textSize(e.VIP)
	duration := cmp.Or(e.Uptime, e.Extension, e.Wait) // an entry has at most one
	termAbove32Bits := e.Term >> 32                   // if it is not zero, the term outgrows its share of fixed
	for _, n := range [...]uint64{termAbove32Bits, uint64(e.Sent), uint64(duration), e.For, e.Digest} {
		if n != 0 {
			size += number
		}
	}
	if e.Health != (Health{}) {
		// Health is sent twice (see wire/health.go). The copy in the entry is one number. The copy among the message's hints fits
		// into two, together with the key and headers of the hints, which Hints.size omits if there is no other hint.
		const inEntry, inHints = number, 2 * number
		size += inEntry + inHints
	}
	if name := cmp.Or(e.Successor, e.Objector); name != "" {
		size += 1 + textSize(name)
	}
	if e.Kind == Heartbeat && e.Reach != Announced {
		size += 1 + textSize("+") // a key, and the Reach as a text of one character; Announced is left out
	}
	return size
}

// size returns the most bytes that the hints take in CBOR: their key and header, and two keys with values of up to 64 bits.
func (h Hints) size() int {
	if h == (Hints{}) {
		return 0
	}
	return 22
}
