// Package audit records which pod connected where and when, and from which port of a VIP. It tracks the connections of audited
// routes, makes a Record of each, and searches the records. It is pure: the caller supplies the kernel's events, the cluster
// state (the view) and the time.
package audit

import (
	"net/netip"
	"slices"
	"strings"
	"unique"

	"github.com/sallyport/sallyport/cluster"
)

// Key identifies a connection by the packets that its pod sends, whichever side opened it. It has no pointers, so the
// garbage collector need not scan a few hundred thousand keys.
type Key struct {
	Src, Dst         [16]byte
	SrcPort, DstPort uint16 // for an ICMP echo: its id, and its type and code
	Protocol         uint8
}

// KeyOf returns the Key of a connection.
func KeyOf(src, dst netip.Addr, srcPort, dstPort uint16, protocol uint8) Key {
	return Key{Src: src.As16(), Dst: dst.As16(), SrcPort: srcPort, DstPort: dstPort, Protocol: protocol}
}

func (k Key) src() netip.Addr { return netip.AddrFrom16(k.Src).Unmap() }
func (k Key) dst() netip.Addr { return netip.AddrFrom16(k.Dst).Unmap() }

// What happened to a connection.
const (
	Began    Kind = iota + 1 // its first packet was translated, or it was replicated from another gateway
	Closed                   // both sides of a TCP connection have closed it, or one has reset it
	Gone                     // the kernel has deleted its entry
	Present                  // a dump of the table listed it
	Answered                 // the other side has answered it, so that it may be replicated
)

// Kind is the type of an Observation.
type Kind uint8

// Observation is one report of the kernel about a connection: an event, or an entry of a dump.
type Observation struct {
	Key
	Kind  Kind
	ID    uint32 // distinguishes the connection from an earlier one with the same key
	VIP   netip.Addr
	Port  uint16 // the VIP's port, as the partner sees it
	Route uint16 // the ID of the EgressRoute
	// Callback says that the partner opened the connection. CallerPort is then the partner's real source port, whereas Key has
	// the one that the pod sees. They differ if the gateway had to change the port to keep two partners' connections apart.
	Callback   bool
	CallerPort uint16
	Reset      bool // the connection was closed by a reset
	Over       bool // TCP has closed it; unlike Kind Closed, also set for an entry of a dump
	Replied    bool // the side that did not open the connection has answered
	Local      bool // it is not replicated, so no other gateway knows it
	// Expired says that a Gone connection timed out. Otherwise something deleted it.
	Expired        bool
	TrafficKnown   bool // Sent and Received are known
	Sent, Received Traffic
}

// Traffic in one direction: what the pod sent, or received.
type Traffic struct{ Packets, Bytes uint64 }

// Pod identifies the pod of a connection.
type Pod struct{ Namespace, Name, UID, Node string }

// Directory maps addresses to pods and route IDs to routes, as of one view.
type Directory struct {
	// Pods lists all pods of the view, because partners may call a pod that no route selects.
	Pods []cluster.Pod

	selected []cluster.PlannedPod // the pods that routes select, sorted by address
	byAddr   map[netip.Addr]Pod   // an index of Pods, built on first use
	routes   map[uint16]route     // by ID: the routes that are audited, or once were
	// byName has the same routes. A route's ID can change, and can pass to another route.
	byName map[routeName]route

	unaudited map[netip.Addr][]RouteIP // by VIP: the routes without audit
}

type routeName = unique.Handle[string]

type route struct {
	name        string
	key         routeName // the interned name
	audit, gone bool      // whether the route is audited, and whether it was deleted
}

// NewDirectory returns the Directory of a plan. before is the previous Directory, or nil. Routes that the plan no longer has are
// kept and marked as gone, because their connections outlive them.
func NewDirectory(plan cluster.Plan, before *Directory) *Directory {
	d := &Directory{selected: plan.Pods, routes: map[uint16]route{}, byName: map[routeName]route{}}
	var unauditedBefore map[netip.Addr][]RouteIP
	if before != nil {
		unauditedBefore = before.unaudited
		for id, r := range before.routes {
			r.gone = true
			d.routes[id] = r
		}
		for name, r := range before.byName {
			r.gone = true
			d.byName[name] = r
		}
	}
	for _, r := range plan.Routes {
		name := unique.Make(r.Name)
		_, knownID := d.routes[r.ID]
		_, knownName := d.byName[name]
		if r.Audit || knownID || knownName {
			d.routes[r.ID] = route{name: r.Name, key: name, audit: r.Audit}
			d.byName[name] = d.routes[r.ID]
		}
	}
	d.unaudited = unauditedOf(plan, unauditedBefore)
	return d
}

// Audits reports whether any route is audited, or once was.
func (d *Directory) Audits() bool { return d != nil && len(d.routes) > 0 }

// AuditsRoute reports whether the route is audited, or once was.
func (d *Directory) AuditsRoute(route uint16) bool {
	if !d.Audits() {
		return false
	}
	_, ok := d.routes[route]
	return ok
}

// AuditsNow reports whether the route has this ID and is audited in the Directory's own view.
func (d *Directory) AuditsNow(id uint16, name string) bool {
	if d == nil {
		return false
	}
	r := d.routes[id]
	return r.name == name && r.audit && !r.gone
}

// pod returns the selected pod that has the address. For a callback, it also finds a pod that no route selects. Only the
// Tracker's goroutine may call it, because it builds byAddr.
func (d *Directory) pod(addr netip.Addr, callback bool) (_ Pod, known bool) {
	i, found := slices.BinarySearchFunc(d.selected, addr, func(p cluster.PlannedPod, a netip.Addr) int { return p.Addr.Compare(a) })
	if found {
		p := &d.selected[i]
		return Pod{Namespace: p.Namespace, Name: p.Name, UID: p.UID, Node: p.Node}, true
	}
	if !callback {
		return Pod{}, false
	}
	if d.byAddr == nil {
		d.byAddr = make(map[netip.Addr]Pod, len(d.Pods))
		for i := range d.Pods {
			p := &d.Pods[i]
			for _, a := range p.Addrs {
				// A terminating pod does not displace another pod with the same address.
				usesPodAddrs := !p.Ended && !p.HostNetwork
				if _, taken := d.byAddr[a]; usesPodAddrs && !(taken && p.Terminating) {
					d.byAddr[a] = Pod{Namespace: p.Namespace, Name: p.Name, UID: p.UID, Node: p.Node}
				}
			}
		}
	}
	p, known := d.byAddr[addr]
	return p, known
}

// protocols has the usual names. Other protocols are written as their number.
var protocols = map[uint8]string{1: "icmp", 6: "tcp", 17: "udp", 58: "icmpv6", 132: "sctp"}

// Protocol returns the number of a protocol's name.
func Protocol(name string) (uint8, bool) {
	for number, n := range protocols {
		if n == strings.ToLower(name) {
			return number, true
		}
	}
	return 0, false
}
