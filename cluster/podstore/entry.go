package podstore

import (
	"maps"
	"net/netip"
	"reflect"

	"github.com/sallyport/sallyport/cluster"
)

// Entry is a pod in less than half the memory of a cluster.Pod. It lacks Pod.Created, which only agents use.
type Entry struct {
	packed     string // namespace, "/", name, UID, and 16 bytes for each address
	node       string
	labels     map[string]string
	rareFields *rareFields // nil if all of its fields are zero

	name, uid, addrs                uint32 // the offset at which each of them begins in packed
	hostNetwork, ended, terminating bool
}

// rareFields has the fields of a cluster.Pod that are usually zero if no route selects the pod. They are behind a pointer to keep
// an Entry small.
type rareFields struct {
	annotation, misspeltKey string
	annotated               bool
	subnets                 []netip.Prefix
}

// Key returns the name under which a Store has a pod.
func Key(namespace, name string) string { return namespace + "/" + name }

// Pack returns the Entry of a pod. It shares the pod's labels and the name of its node.
func Pack(p *cluster.Pod) *Entry {
	addrs := make([]byte, 0, 32)
	for _, a := range p.Addrs {
		raw := a.As16()
		addrs = append(addrs, raw[:]...)
	}
	e := &Entry{
		packed: Key(p.Namespace, p.Name) + p.UID + string(addrs), node: p.Node, labels: p.Labels,
		hostNetwork: p.HostNetwork, ended: p.Ended, terminating: p.Terminating,
	}
	e.name = uint32(len(p.Namespace) + 1)
	e.uid = e.name + uint32(len(p.Name))
	e.addrs = e.uid + uint32(len(p.UID))
	if p.Annotated || p.MisspeltKey != "" || len(p.Subnets) > 0 {
		e.rareFields = &rareFields{annotation: p.Annotation, annotated: p.Annotated, misspeltKey: p.MisspeltKey, subnets: p.Subnets}
	}
	return e
}

// Key returns the pod's Key.
func (e *Entry) Key() string { return e.packed[:e.uid] }

// identity is the key and the UID. It tells a pod from a later one with the same name.
func (e *Entry) identity() string { return e.packed[:e.addrs] }

// unpack returns the pod. Its addresses reuse the memory of buffer, which may be nil.
func (e *Entry) unpack(buffer []netip.Addr) cluster.Pod {
	p := cluster.Pod{
		Namespace: e.packed[:e.name-1], Name: e.packed[e.name:e.uid], UID: e.packed[e.uid:e.addrs], Labels: e.labels, Node: e.node,
		Addrs: buffer[:0], HostNetwork: e.hostNetwork, Ended: e.ended, Terminating: e.terminating,
	}
	for addr := range e.addresses {
		p.Addrs = append(p.Addrs, netip.AddrFrom16(addr).Unmap())
	}
	if e.rareFields != nil {
		p.Annotation = e.rareFields.annotation
		p.Annotated = e.rareFields.annotated
		p.MisspeltKey = e.rareFields.misspeltKey
		p.Subnets = e.rareFields.subnets
	}
	return p
}

func (e *Entry) equal(other *Entry) bool {
	sameState := e.hostNetwork == other.hostNetwork && e.ended == other.ended && e.terminating == other.terminating
	sameFields := e.packed == other.packed && e.node == other.node && sameState
	return sameFields && maps.Equal(e.labels, other.labels) && reflect.DeepEqual(e.rareFields, other.rareFields)
}

// address is smaller than a netip.Addr, and has no pointer for the garbage collector to follow.
type address = [16]byte

func (e *Entry) addresses(yield func(address) bool) {
	var addr address
	for rest := e.packed[e.addrs:]; rest != ""; {
		if rest = rest[copy(addr[:], rest):]; !yield(addr) {
			return
		}
	}
}

// owned yields the addresses that belong to the pod. There are none if it has ended, or has its node's addresses (hostNetwork).
func (e *Entry) owned(yield func(address) bool) {
	if !e.ended && !e.hostNetwork {
		e.addresses(yield)
	}
}
