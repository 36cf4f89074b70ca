package podlinks

import (
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
)

// tables is a copy of the kernel's tables that lead from a pod's address to its host-side interface. A routing CNI gives each
// pod a host route. With a bridge, the neighbour table gives the pod's MAC, and the forwarding database gives the bridge port.
type tables struct {
	interfaces map[int]bool // the indexes of all interfaces
	bridges    map[int]bool
	veths      map[int]bool
	masters    map[int]int             // the master of each interface that has one
	hasCarrier map[int]bool            // bridges and bridge ports that have a carrier
	routes     map[netip.Addr]int      // the interface of each host route
	neighbours map[neighbourKey]string // the MAC of each resolved neighbour
	ports      map[fdbKey]int          // the bridges' forwarding databases: the port of each MAC
}

type neighbourKey struct {
	addr netip.Addr
	link int
}

type fdbKey struct {
	bridge int
	mac    string
}

func newTables() *tables {
	return &tables{
		interfaces: map[int]bool{}, bridges: map[int]bool{}, hasCarrier: map[int]bool{}, routes: map[netip.Addr]int{},
		neighbours: map[neighbourKey]string{}, ports: map[fdbKey]int{}, veths: map[int]bool{}, masters: map[int]int{},
	}
}

// linkOf returns the interface that an address is behind, or false if the tables show none.
func (t *tables) linkOf(a netip.Addr) (cluster.PodLink, bool) {
	if link, routed := t.routes[a]; routed && t.interfaces[link] {
		return cluster.PodLink{Interface: link, Routed: true}, true
	}
	for bridge := range t.bridges {
		mac, resolved := t.neighbours[neighbourKey{a, bridge}]
		if !resolved {
			continue
		}
		if port, known := t.ports[fdbKey{bridge, mac}]; known && t.interfaces[port] {
			return cluster.PodLink{Interface: port}, true
		}
	}
	return cluster.PodLink{}, false
}

// link applies an interface event, and reports whether the interface was deleted, or has joined or left a bridge.
func (t *tables) link(u netlink.LinkUpdate) bool {
	index := int(u.Index)
	if u.Family == unix.AF_BRIDGE {
		return false // the bridge's view of a port; the interface has an event of its own
	}
	if u.Header.Type == unix.RTM_DELLINK {
		delete(t.veths, index)
		delete(t.masters, index)
		delete(t.interfaces, index)
		delete(t.bridges, index)
		delete(t.hasCarrier, index)
		return true
	}
	before := t.masters[index]
	t.addInterface(index, u.Type(), u.Attrs().MasterIndex)
	return t.masters[index] != before
}

// gainsCarrier records an interface's carrier, and reports whether a bridge or a port of one has just got it.
func (t *tables) gainsCarrier(l *netlink.LinkAttrs) bool {
	before := t.hasCarrier[l.Index]
	if (t.bridges[l.Index] || t.bridges[l.MasterIndex]) && l.RawFlags&unix.IFF_RUNNING != 0 {
		t.hasCarrier[l.Index] = true
	} else {
		delete(t.hasCarrier, l.Index)
	}
	return t.hasCarrier[l.Index] && !before
}

func (t *tables) addInterface(index int, kind string, master int) {
	t.interfaces[index] = true
	switch kind {
	case "bridge":
		t.bridges[index] = true
	case "veth":
		t.veths[index] = true
	}
	if t.masters[index] = master; master == 0 {
		delete(t.masters, index)
	}
}

// route applies a route event. Only host routes without a gateway in the main table count.
func (t *tables) route(messageType uint16, r netlink.Route) {
	isMainUnicast := r.Table == unix.RT_TABLE_MAIN && r.Type == unix.RTN_UNICAST
	isOnLink := r.LinkIndex != 0 && len(r.Gw) == 0
	if r.Dst == nil || !isMainUnicast || !isOnLink {
		return
	}
	addr, ok := netip.AddrFromSlice(r.Dst.IP)
	addr = addr.Unmap()
	if ones, _ := r.Dst.Mask.Size(); !ok || ones != addr.BitLen() {
		return
	}
	switch {
	case messageType == unix.RTM_NEWROUTE:
		t.routes[addr] = r.LinkIndex
	case t.routes[addr] == r.LinkIndex:
		delete(t.routes, addr)
	}
}

// neighbour applies an event of the neighbour table, or of a bridge's forwarding database.
func (t *tables) neighbour(messageType uint16, n netlink.Neigh) {
	const unresolved = netlink.NUD_INCOMPLETE | netlink.NUD_FAILED
	exists := messageType == unix.RTM_NEWNEIGH && n.State&unresolved == 0 && len(n.HardwareAddr) == 6
	if n.Family == unix.AF_BRIDGE {
		at := fdbKey{n.MasterIndex, string(n.HardwareAddr)}
		switch {
		case n.MasterIndex == 0: // an entry of a device's own address filter, not of a bridge
		case exists:
			t.ports[at] = n.LinkIndex
		case t.ports[at] == n.LinkIndex:
			delete(t.ports, at)
		}
		return
	}
	addr, ok := netip.AddrFromSlice(n.IP)
	if !ok {
		return
	}
	at := neighbourKey{addr.Unmap(), n.LinkIndex}
	if exists {
		t.neighbours[at] = string(n.HardwareAddr)
	} else {
		delete(t.neighbours, at)
	}
}
