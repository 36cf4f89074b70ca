package cilium

import (
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"net/netip"
	"reflect"
	"slices"

	"github.com/cilium/ebpf"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/bpf"
	"github.com/sallyport/sallyport/datapath/steer"
)

// mirror is a BPF map that only the agent writes, with a copy of its entries. An update therefore costs a system call only for
// each changed entry.
type mirror[K, V comparable] struct {
	kernel *ebpf.Map
	have   map[K]V
}

func read[K, V comparable](m *ebpf.Map) (map[K]V, error) {
	have := map[K]V{}
	var k K
	var v V
	entries := m.Iterate()
	for entries.Next(&k, &v) {
		have[k] = v
	}
	return have, entries.Err()
}

func (m *mirror[K, V]) open(kernel *ebpf.Map) (err error) {
	m.kernel = kernel
	m.have, err = read[K, V](kernel)
	return err
}

func (m *mirror[K, V]) add(want map[K]V) error {
	for k, v := range want {
		if had, is := m.have[k]; is && had == v {
			continue
		}
		if err := m.kernel.Put(k, v); err != nil {
			return fmt.Errorf("put one of %d entries into the BPF map %s, which has room for %d: %w",
				len(want), m.kernel, m.kernel.MaxEntries(), err)
		}
		m.have[k] = v
	}
	return nil
}

func (m *mirror[K, V]) deleteUnwanted(want map[K]V) error {
	for k := range m.have {
		if _, is := want[k]; is {
			continue
		}
		if err := m.kernel.Delete(k); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
			return fmt.Errorf("delete from the BPF map %s: %w", m.kernel, err)
		}
		delete(m.have, k)
	}
	return nil
}

// tables writes the BPF maps that tell Sallyport's BPF programs which packets to redirect to netfilter, which Cilium would
// bypass. A steer.Caught describes those packets. entries.go has the keys and values.
//
// The programs look a packet up in three steps. Its source, a pod or a pod CIDR, gives the number of a "class", which is a list
// of destinations. The class and the packet's destination give the number of a set of ports. That set must have the packet's
// port.
type tables struct {
	kernel  *catchMaps
	pods    mirror[address, source]
	ranges  mirror[addrRange, source] // pod CIDRs
	targets mirror[target, uint32]    // the classes' destinations, each with its set of ports, or 0 for all ports
	ports   mirror[port, uint32]

	classes        map[string]class  // as of the last write, by name
	except         []netip.Prefix    // the CIDRs that are excepted from all classes, as of the last write
	portSetNumbers map[string]uint32 // the number that identifies each set of ports
	// lastNumber is the highest number of a class or a set of ports. A new agent continues from the highest number in the maps.
	// No number is reused, so an old entry never refers to a new class or set.
	lastNumber uint32
}

func readTables(k *catchMaps) (*tables, error) {
	t := &tables{kernel: k, portSetNumbers: map[string]uint32{}}
	if err := errors.Join(t.pods.open(k.SallyPods), t.ranges.open(k.SallyRanges), t.targets.open(k.SallyTargets), t.ports.open(k.SallyPorts)); err != nil {
		return nil, fmt.Errorf("read the pinned BPF maps: %w", err)
	}
	for k := range t.targets.have {
		t.lastNumber = max(t.lastNumber, k.Class)
	}
	for k := range t.ports.have {
		t.lastNumber = max(t.lastNumber, k.Set)
	}
	return t, nil
}

// write updates the BPF maps. It adds an entry before the entries that refer to it, and deletes it after them, so every packet
// sees either the old or the new state. nodeAddrs lists the node's addresses.
func (t *tables) write(c *steer.Caught, owners cluster.Owners, nodeAddrs []netip.Addr) error {
	classes, changed := t.compile(c)
	targets, ports := t.targets.have, t.ports.have
	if changed {
		targets, ports = map[target]uint32{}, map[port]uint32{}
		for _, p := range c.Except {
			// The exceptions of all classes are stored under class 0. The key's prefix length includes the 32 bits of the class.
			targets[target{Bits: 32 + bitsOf(p), At: p.Addr().As16()}] = 0
		}
		for _, class := range classes {
			maps.Copy(targets, class.targets)
			maps.Copy(ports, class.ports)
		}
		if err := errors.Join(t.ports.add(ports), t.targets.add(targets)); err != nil {
			return err
		}
	}
	pods, ranges := map[address]source{}, map[addrRange]source{}
	// These addresses may lie in a pod CIDR. The programs search pods before ranges, so NoPod keeps them from counting as pods.
	for _, addrs := range [][]netip.Addr{nodeAddrs, c.NonPodAddrs} {
		for _, a := range addrs {
			pods[a.As16()] = source{NoPod: true}
		}
	}
	for a, s := range c.Pods {
		owner := fnv.New64a()
		_, _ = fmt.Fprint(owner, owners[a]) // a hash has no errors
		// Owner is a hash that tells a pod from the next one with its address. Its low bit is set, because 0 marks an address
		// without a pod. InspectDNS is true if the agent inspects the pod's DNS responses.
		pods[a.As16()] = source{Owner: owner.Sum64() | 1, Class: classes[s.Class].number, InspectDNS: s.InspectDNS}
	}
	for p, s := range c.Ranges {
		ranges[addrRange{bitsOf(p), p.Addr().As16()}] = source{Class: classes[s.Class].number, InspectDNS: s.InspectDNS}
	}
	if err := t.forgetRemovedPods(pods); err != nil {
		return err
	}
	if err := errors.Join(t.ranges.add(ranges), t.pods.add(pods)); err != nil {
		return err
	}
	if err := errors.Join(t.pods.deleteUnwanted(pods), t.ranges.deleteUnwanted(ranges)); err != nil || !changed {
		return err
	}
	t.classes = classes
	t.except = c.Except
	used := map[uint32]bool{}
	for p := range ports {
		used[p.Set] = true
	}
	maps.DeleteFunc(t.portSetNumbers, func(_ string, number uint32) bool { return !used[number] })
	return errors.Join(t.targets.deleteUnwanted(targets), t.ports.deleteUnwanted(ports))
}

// compile returns the entries of each class, and whether any differ from those of the last write.
func (t *tables) compile(c *steer.Caught) (classes map[string]class, changed bool) {
	classes, changed = map[string]class{}, t.classes == nil || len(c.Classes) != len(t.classes) || !slices.Equal(c.Except, t.except)
	for name, targets := range c.Classes {
		was, known := t.classes[name]
		if known && reflect.DeepEqual(was.destinations, targets) {
			classes[name] = was
			continue
		}
		if !known {
			t.lastNumber++
			was.number = t.lastNumber
		}
		classes[name], changed = newClass(was.number, targets, t.numberPortSet), true
	}
	return classes, changed
}

// numberPortSet returns the number of a set of ports, and assigns one if the set is new.
func (t *tables) numberPortSet(ports string) uint32 {
	if t.portSetNumbers[ports] == 0 {
		t.lastNumber++
		t.portSetNumbers[ports] = t.lastNumber
	}
	return t.portSetNumbers[ports]
}

// forgetRemovedPods deletes the connections of the pods that are not in next, so that a new pod with the same address inherits
// none.
func (t *tables) forgetRemovedPods(next map[address]source) error {
	gone := map[address]bool{}
	for a, s := range t.pods.have {
		if s.Owner != 0 && s.Owner != next[a].Owner {
			gone[a] = true
		}
	}
	if len(gone) == 0 {
		return nil
	}
	// The BPF array sally_served records whether the tunnel has had a packet for a pod. If so, the programs cannot dismiss that
	// pod's packets early. The index, or slot, is the last bits of the pod's address. Pods can share a slot, so it is cleared only
	// if no remaining pod uses it.
	slotStillUsed := map[uint32]bool{}
	for a := range next {
		slotStillUsed[a.slot()] = slotStillUsed[a.slot()] || !gone[a] && !next[a].NoPod
	}
	var errs []error
	for a := range gone {
		_ = t.kernel.SallyHomes.Delete(a) // the pod's interface; a pod that has sent nothing has no entry
		if !slotStillUsed[a.slot()] {
			errs = append(errs, t.kernel.SallyServed.Put(a.slot(), uint32(0)))
		}
	}
	// These are the maps that have an entry for each connection.
	for _, m := range []*ebpf.Map{t.kernel.SallyPaths, t.kernel.SallyOlder, t.kernel.SallyCalled} {
		errs = append(errs, deleteFlows(m, gone))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("delete the connections of former pods from the BPF maps: %w", err)
	}
	return nil
}

func deleteFlows(m *ebpf.Map, pods map[address]bool) error {
	var failed error
	err := bpf.Each(m, func(k flow, _ uint64) {
		if !pods[k.Pod] || failed != nil {
			return
		}
		if err := m.Delete(k); !errors.Is(err, ebpf.ErrKeyNotExist) {
			failed = err
		}
	})
	return errors.Join(err, failed)
}
