package nfqueue

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/agent/fqdn/inspector"
)

// This file handles DNS over TCP. It reassembles the server's messages from the segments that the NFQUEUE delivers, and passes
// each message to the inspector. The inspector may return a replacement, which is written in place, so that no sequence number
// shifts.
//
// The inspector marks a message "unsafe" if the pod must not get the original. For example, the message has an address whose
// traffic the node does not send through the VIP yet. A connection is reset if its messages cannot be inspected, or if an unsafe
// message cannot be replaced.

const (
	// mostStreamsOfPod is how many connections of a pod are tracked, each for streamIdle after its last segment. A stream
	// buffers at most one message.
	mostStreamsOfPod = 128
	streamIdle       = 2 * time.Minute
	// maxPatches is how many replaced messages of a stream are kept for retransmissions.
	maxPatches = 32
	// maxTCPWindow is more than a server can retransmit: the largest TCP window (RFC 7323, 2.3).
	maxTCPWindow = 1 << 30
	lengthSize   = 2 // before each message (RFC 1035, 4.2.2)
)

// streams are the TCP connections from DNS servers to pods. Only the goroutine that receives packets uses it.
type streams struct {
	ofPod map[netip.Addr]map[streamKey]*stream
	swept time.Time
}

type streamKey struct {
	server  netip.AddrPort
	podPort uint16
}

// stream is the server's direction of one connection.
type stream struct {
	// These fields belong to the goroutine that receives packets, which cuts the stream into messages.
	lastUsed time.Time       // when the last segment arrived
	synSeq   uint32          // sequence number of the SYN, to tell a new connection with the same ports
	synced   bool            // the message boundaries are known, so nextSeq and partial are valid
	nextSeq  uint32          // sequence number of the first byte that has not arrived
	partial  []byte          // the start of an incomplete message, from its length field on
	lastDone <-chan struct{} // closed when the last segment has its verdict

	// stream.receive returns a closure for each segment, and only those closures use the remaining fields. They need no lock,
	// because each closure waits for that of the previous segment (lastDone) before it uses them.
	//
	// oldestSeq is the lowest sequence number that may still be retransmitted. Earlier bytes were not inspected, or their
	// replacement is forgotten, so a segment with such bytes resets the connection.
	oldestSeq uint32
	patches   []patch
	broken    bool // an unsafe message could not be replaced
}

// message is a DNS message in a stream.
type message struct {
	seq          uint32
	data         []byte
	inOneSegment bool // no byte of it was in an earlier segment
}

// patch is a replaced message. A retransmission must have the same bytes.
type patch = message

// streamOf returns the stream of a segment.
func (all *streams) streamOf(p packet) *stream {
	now, pod, key := time.Now(), p.dst.Addr(), streamKey{p.src, p.dst.Port()}
	all.sweep(now)
	podStreams := all.ofPod[pod]
	if podStreams == nil {
		podStreams = map[streamKey]*stream{}
		all.ofPod[pod] = podStreams
	}
	s := podStreams[key]
	if s == nil && len(podStreams) >= mostStreamsOfPod {
		byLastUse := func(a, b streamKey) int { return podStreams[a].lastUsed.Compare(podStreams[b].lastUsed) }
		delete(podStreams, slices.MinFunc(slices.Collect(maps.Keys(podStreams)), byLastUse))
	}
	if s == nil || p.syn() && p.seq() != s.synSeq {
		alreadyDone := make(chan struct{})
		close(alreadyDone)
		s = &stream{lastDone: alreadyDone, synSeq: p.seq(), nextSeq: p.dataSeq(), oldestSeq: p.dataSeq(), synced: p.syn()}
		podStreams[key] = s
	}
	s.lastUsed = now
	return s
}

func (all *streams) sweep(now time.Time) {
	if all.ofPod == nil {
		all.ofPod = map[netip.Addr]map[streamKey]*stream{}
	}
	if now.Sub(all.swept) < streamIdle {
		return
	}
	all.swept = now
	maps.DeleteFunc(all.ofPod, func(_ netip.Addr, podStreams map[streamKey]*stream) bool {
		maps.DeleteFunc(podStreams, func(_ streamKey, s *stream) bool { return now.Sub(s.lastUsed) > streamIdle })
		return len(podStreams) == 0
	})
}

// receive takes a segment, and returns a closure that the caller must run. The closure inspects the messages that the segment
// completes, and then gives the segment's verdict. A segment that completes no message passes without inspection, because a
// resolver cannot use a message before its last byte.
func (s *stream) receive(p packet, inspect func(context.Context, []byte) inspector.Verdict) func(context.Context, deliver) {
	// The stream has missed its beginning if the connection is older than this process, or was idle and forgotten. It then
	// synchronises at a segment that looks like the start of a response.
	resyncs := !s.synced && beginsResponse(p.payload())
	if resyncs {
		s.nextSeq, s.synced = p.dataSeq(), true
	}
	synced, inOrder := s.synced, int32(s.nextSeq-p.dataSeq()) >= 0 // in order: no gap before this segment
	var messages []message
	if synced && inOrder {
		messages = s.splitMessages(p)
	}
	previousDone, done := s.lastDone, make(chan struct{})
	s.lastDone = done
	return func(ctx context.Context, verdict deliver) {
		defer close(done)
		verdicts := make([]inspector.Verdict, len(messages))
		var all sync.WaitGroup
		for i, m := range messages {
			all.Go(func() { verdicts[i] = inspect(ctx, m.data) })
		}
		all.Wait()
		<-previousDone
		if resyncs {
			s.oldestSeq = p.dataSeq()
		}
		// verdict takes whether to accept the packet, and a packet to deliver in its place.
		switch {
		case len(p.payload()) == 0:
			verdict(true, nil)
		case !synced:
			verdict(true, p.reset())
		case !inOrder: // an earlier segment was lost: the server sends both again
			verdict(false, nil)
		default:
			verdict(true, s.replace(p, messages, verdicts))
		}
	}
}

// splitMessages returns the messages that a segment completes.
func (s *stream) splitMessages(p packet) (messages []message) {
	fresh := p.payload()[min(int(s.nextSeq-p.dataSeq()), len(p.payload())):] // without retransmitted bytes
	data, at := slices.Concat(s.partial, fresh), 0
	for at+lengthSize <= len(data) && at+lengthSize+int(be.Uint16(data[at:])) <= len(data) {
		begins := at + lengthSize
		at = begins + int(be.Uint16(data[at:]))
		messages = append(messages, message{s.nextSeq + uint32(begins-len(s.partial)), data[begins:at], begins >= len(s.partial)})
	}
	s.nextSeq, s.partial = s.nextSeq+uint32(len(fresh)), slices.Clone(data[at:])
	return messages
}

// replace returns the segment with the replacements of its messages, or nil if there are none. A message can be replaced
// only if it lies within one segment. If an unsafe message does not, the segment becomes a reset.
func (s *stream) replace(p packet, messages []message, verdicts []inspector.Verdict) []byte {
	for i, m := range messages {
		if m.data = pad(verdicts[i].Replacement, len(m.data)); m.data != nil && m.inOneSegment {
			s.patches = append(s.patches, m)
		} else if verdicts[i].Unsafe {
			s.broken = true
		}
	}
	if s.broken || int32(p.dataSeq()-s.oldestSeq) < 0 {
		return p.reset()
	}
	var payload []byte
	// Copy the part of each patch that overlaps this segment. offset is negative if the patch begins before the segment.
	for _, patch := range s.patches {
		if offset := int(int32(patch.seq - p.dataSeq())); offset < len(p.payload()) && -offset < len(patch.data) {
			if payload == nil {
				payload = slices.Clone(p.payload())
			}
			copy(payload[max(offset, 0):], patch.data[max(-offset, 0):])
		}
	}
	for ; len(s.patches) > maxPatches; s.patches = s.patches[1:] {
		s.oldestSeq = s.patches[0].seq + uint32(len(s.patches[0].data))
	}
	if p.dataSeq()-s.oldestSeq > maxTCPWindow { // keeps the comparison right after the sequence numbers wrap
		s.oldestSeq += maxTCPWindow / 2
		s.patches = slices.DeleteFunc(s.patches, func(old patch) bool { return int32(old.seq-s.oldestSeq) < 0 })
	}
	if payload == nil {
		return nil
	}
	return p.withPayload(payload)
}

// beginsResponse reports whether a segment can be the beginning of a DNS response. It must hold either the 2-byte length field
// alone, or that field and then a DNS header with the QR bit, the opcode QUERY and one question.
func beginsResponse(payload []byte) bool {
	if len(payload) < lengthSize+6 {
		return len(payload) == lengthSize
	}
	answersQuery := payload[lengthSize+2]&0xf8 == 0x80
	questions := be.Uint16(payload[lengthSize+4:])
	return answersQuery && questions == 1
}

// pad returns the message in exactly size bytes, or nil if it has more. The sequence numbers of a stream must not shift.
// The filling is a NULL record in the additional section (RFC 1035, 3.3.10), which resolvers skip, or else zeros.
func pad(message []byte, size int) []byte {
	// The offset of ARCOUNT in the header, and the size of a record with the root name and no data.
	const additionalCountAt, emptyRecord = 10, 11
	if len(message) == 0 || len(message) > size {
		return nil
	}
	padded := make([]byte, size)
	if filling := padded[copy(padded, message):]; len(filling) >= emptyRecord {
		be.PutUint16(padded[additionalCountAt:], be.Uint16(message[additionalCountAt:])+1)
		be.PutUint16(filling[1:], dns.TypeNULL)
		be.PutUint16(filling[3:], dns.ClassINET)
		be.PutUint16(filling[9:], uint16(len(filling)-emptyRecord))
	}
	return padded
}
