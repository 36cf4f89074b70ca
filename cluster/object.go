package cluster

import (
	"cmp"
	"slices"
	"strings"
)

// Object is the thing in the cluster or on a host that a Problem is about. Without a Kind, Name alone identifies it,
// such as the path of a file.
type Object struct {
	Kind Kind
	Name string // NAMESPACE/NAME for a pod or Service
}

// Kind of an Object.
type Kind string

// The kinds that ObjectOf recognises.
const (
	KindRoute     Kind = "EgressRoute"
	KindPod       Kind = "Pod"
	KindNamespace Kind = "Namespace"
	KindNode      Kind = "Node"
	KindGateway   Kind = "Gateway"
	KindVIP       Kind = "VIP"
	KindService   Kind = "Service"
	KindSysctl    Kind = "sysctl"
	KindInterface Kind = "interface"
)

var kinds = []Kind{KindRoute, KindPod, KindNamespace, KindNode, KindGateway, KindVIP, KindService, KindSysctl, KindInterface}

// Named returns the Object of this kind with the name.
func (k Kind) Named(name string) Object { return Object{k, name} }

// ObjectOf parses the text that Object.String returns.
func ObjectOf(text string) Object {
	if kind, name, ok := strings.Cut(text, " "); ok && slices.Contains(kinds, Kind(kind)) {
		return Object{Kind(kind), name}
	}
	return Object{Name: text}
}

// String is "Kind name", or the name alone.
func (o Object) String() string {
	if o.Kind == "" {
		return o.Name
	}
	return string(o.Kind) + " " + o.Name
}

// MarshalText encodes the object as one string, the form that released versions use in JSON.
func (o Object) MarshalText() ([]byte, error) { return []byte(o.String()), nil }

// UnmarshalText accepts any text. If the kind is known only to another release, the whole text becomes the Name.
func (o *Object) UnmarshalText(text []byte) error {
	*o = ObjectOf(string(text))
	return nil
}

// compare orders objects by their String, but builds the strings only where it must: there may be thousands.
func (o Object) compare(other Object) int {
	if o.Kind == "" || other.Kind == "" {
		return strings.Compare(o.String(), other.String())
	}
	return cmp.Or(cmp.Compare(o.Kind, other.Kind), strings.Compare(o.Name, other.Name))
}
