package kube

import (
	"bytes"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// A trim removes fields from an encoded protobuf message, in place, before client-go decodes it. It returns the shortened
// message, and leaves malformed input to the decoder.
type trim func(message []byte) []byte

// trims says what happens to a message's fields, by their numbers in generated.proto of k8s.io/api and k8s.io/apimachinery. A
// field with a nil trim is removed, one with another trim is shortened by it, and one that is not listed stays.
type trims map[protowire.Number]trim

// The largest fields that Sallyport does not read (see package objects). They are most of a Pod or a Node, and client-go would
// copy them three times.
var (
	ofMetadata = trims{13: nil, 17: nil} // ownerReferences, managedFields
	ofPod      = trims{
		1: ofMetadata.apply,
		2: trims{1: nil, 2: nil, 18: nil, 20: nil, 22: nil}.apply, // spec: volumes, containers, affinity, initContainers, tolerations
		3: trims{2: nil, 8: nil, 10: nil}.apply,                   // status: conditions, containerStatuses, initContainerStatuses
	}
	ofNode = trims{
		1: ofMetadata.apply,
		3: trims{
			1: nil, 2: nil, 8: nil, // status: capacity, allocatable, images
			4: trims{3: nil, 4: nil, 5: nil, 6: nil}.apply, // conditions: all but type and status
		}.apply,
	}
)

func (t trims) apply(message []byte) []byte {
	kept := message[:0]
	for rest := message; len(rest) > 0; {
		number, wireType, size := protowire.ConsumeField(rest)
		if size < 0 {
			return append(kept, rest...)
		}
		field := rest[:size]
		rest = rest[size:]
		switch inner, listed := t[number]; {
		case !listed || wireType != protowire.BytesType:
			kept = append(kept, field...)
		case inner != nil:
			_, _, tag := protowire.ConsumeTag(field)
			value, _ := protowire.ConsumeBytes(field[tag:])
			kept = protowire.AppendBytes(append(kept, field[:tag]...), inner(value))
		}
	}
	return kept
}

// inEvents returns the trim of a metav1.WatchEvent whose object is of a core kind. It leaves other kinds, such as the Status
// of an error, as they are.
func (t trims) inEvents(kind string) trim {
	typeMeta, _ := (&runtime.TypeMeta{APIVersion: "v1", Kind: kind}).Marshal() // it cannot fail
	// An object is a magic number and a runtime.Unknown, which has the kind first.
	prefix := protowire.AppendBytes(protowire.AppendTag([]byte("k8s\x00"), 1, protowire.BytesType), typeMeta)
	unknown := trims{2: t.apply} // field 2 of runtime.Unknown is the encoded Pod or Node
	object := func(raw []byte) []byte {
		if rest, is := bytes.CutPrefix(raw, prefix); is {
			return raw[:len(prefix)+len(unknown.apply(rest))]
		}
		return raw
	}
	// Field 2 of a WatchEvent is a runtime.RawExtension, whose field 1 has the object.
	return trims{2: trims{1: object}.apply}.apply
}

// trimming wraps a client's serializers, so that its watches decode only those fields of Pods and Nodes that Sallyport reads.
type trimming struct{ runtime.NegotiatedSerializer }

func (t trimming) SupportedMediaTypes() []runtime.SerializerInfo {
	all := slices.Clone(t.NegotiatedSerializer.SupportedMediaTypes())
	for i, info := range all {
		if info.MediaType == runtime.ContentTypeProtobuf {
			stream := *info.StreamSerializer
			stream.Serializer = eventTrimmer{stream.Serializer}
			all[i].StreamSerializer = &stream
		}
	}
	return all
}

type eventTrimmer struct{ runtime.Serializer }

var trimPodEvent, trimNodeEvent = ofPod.inEvents("Pod"), ofNode.inEvents("Node")

// Decode trims the event in place, which is safe because the bytes are in the stream's own buffer. Each of the two trims leaves
// an event of another kind unchanged.
func (e eventTrimmer) Decode(event []byte, defaults *schema.GroupVersionKind, into runtime.Object) (runtime.Object, *schema.GroupVersionKind, error) {
	return e.Serializer.Decode(trimNodeEvent(trimPodEvent(event)), defaults, into)
}
