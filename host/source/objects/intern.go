package objects

import (
	"encoding/binary"
	"slices"

	"github.com/sallyport/sallyport/cluster"
)

// Intern keeps one copy of the strings and label sets that thousands of pods have in common. It drops everything when
// it is full: interning again is cheap, while entries that no pod uses any more would stay for ever. It is not safe for
// concurrent use.
type Intern struct {
	strings map[string]string
	labels  map[string]map[string]string
	bytes   *int // total size of the keys of both maps
}

// maxInternBytes is the size at which an Intern is full: enough for some 50,000 typical pods.
const maxInternBytes = 8 << 20

// NewIntern returns an empty Intern.
func NewIntern() Intern {
	return Intern{strings: map[string]string{}, labels: map[string]map[string]string{}, bytes: new(int)}
}

// grow accounts for n more bytes, and first empties the maps if they would not fit.
func (in Intern) grow(n int) {
	if *in.bytes+n > maxInternBytes {
		clear(in.strings)
		clear(in.labels)
		*in.bytes = 0
	}
	*in.bytes += n
}

func (in Intern) string(s string) string {
	if shared, ok := in.strings[s]; ok {
		return shared
	}
	in.grow(len(s))
	in.strings[s] = s
	return s
}

// Pod replaces the pod's namespace, node, annotation and labels by shared copies.
func (in Intern) Pod(p *cluster.Pod) {
	p.Namespace, p.Node, p.Annotation = in.string(p.Namespace), in.string(p.Node), in.string(p.Annotation)
	p.Labels = in.labelSet(p.Labels)
}

func (in Intern) labelSet(labels map[string]string) map[string]string {
	if len(labels) == 0 {
		return nil
	}
	names := make([]string, 0, 16) // these two stay on the stack for a usual pod
	key := make([]byte, 0, 512)
	for name := range labels {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		for _, s := range [...]string{name, labels[name]} {
			key = append(binary.AppendUvarint(key, uint64(len(s))), s...)
		}
	}
	if shared, ok := in.labels[string(key)]; ok {
		return shared
	}
	in.grow(len(key))
	shared := make(map[string]string, len(labels))
	for k, v := range labels {
		shared[in.string(k)] = in.string(v)
	}
	in.labels[string(key)] = shared
	return shared
}
