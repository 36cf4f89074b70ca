package tcx

import (
	"runtime"

	"github.com/cilium/ebpf"
)

// The kernel allocates an LRU map whole, and cannot resize it. At their full size, a gateway's maps of flows take 26 MiB. So the
// programs are first loaded with small maps. Once those are crowded, the caller loads the programs again with full-size maps.
// Packets take the slow path meanwhile, as they do during a restart.

// Size is the size of the maps of flows.
type Size bool

// The sizes.
const (
	Small Size = true
	Full  Size = false
)

// smallMap is the number of flows in a Small map. Each CPU may hold 128 free elements back (LOCAL_FREE_TARGET in
// bpf_lru_list.c), and the kernel must not evict a flow for that reason before the map is crowded.
var smallMap = uint32(max(4096, 4*128*runtime.NumCPU()))

func (s Size) applyTo(maps ...*ebpf.MapSpec) {
	for _, m := range maps {
		if s == Small {
			m.MaxEntries = min(m.MaxEntries, smallMap)
		}
	}
}

// crowded reports whether a Small map is half full. It walks the map.
func crowded[V any](m *ebpf.Map) bool {
	if m.MaxEntries() != smallMap {
		return false
	}
	var flows uint32
	_ = each(m, func(key, V) { flows++ }) // Flows reports a map that cannot be read
	return flows >= smallMap/2
}

// Crowded reports whether the programs need full-size maps.
func (p *NodePath) Crowded() bool { return crowded[flow](p.kernel.SallyFlows) }

// Crowded reports whether the programs need full-size maps. SallyHome has every flow that SallyOut has.
func (p *Gateway) Crowded() bool { return crowded[half](p.kernel.SallyHome) }
