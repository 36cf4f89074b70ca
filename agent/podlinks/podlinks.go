// Package podlinks maps each pod address to an interface of the node, and reports at once when that changes. The interface is
// that of the address's host route (Calico, ptp), or the bridge port of its neighbour entry (bridge, flannel). The package
// follows both over netlink.
package podlinks

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"syscall"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// Watch tracks the interfaces of a set of pod addresses, in the network namespace that it was made in.
type Watch struct {
	log     *slog.Logger
	changed func()

	mu       sync.Mutex
	tables   *tables                        // the node's interfaces, routes and neighbours; nil until first read
	round    uint64                         // counts the calls of Follow, from 1
	watched  map[netip.Addr]uint64          // the watched addresses, each with the last round that named it
	links    map[netip.Addr]cluster.PodLink // the interface of each watched address that has one
	newLinks map[netip.Addr]cluster.PodLink // the first interface that each address gained since Follow last ran
	sparse   []netip.Prefix                 // subnets whose addresses are not probed; see Follow
}

// New builds a watch and starts nothing. The watch calls changed, without delay, when something changes for a watched address.
func New(changed func(), log *slog.Logger) *Watch {
	return &Watch{
		log: log, changed: changed,
		watched: map[netip.Addr]uint64{}, links: map[netip.Addr]cluster.PodLink{}, newLinks: map[netip.Addr]cluster.PodLink{},
	}
}

// Follow replaces the set of watched addresses, and returns their current interfaces. It triggers ARP or NDP for a new address
// that is in a bridge's subnet but unknown to the bridge. It sends no such probes into the subnets in sparse: most of their
// addresses are unused, and would fill the kernel's neighbour table.
//
// An address may gain an interface and lose it again between two calls of Follow. The second call still returns that interface,
// and calls w.changed so that the caller asks again and sees the loss. Otherwise the caller could not tell a pod that is gone
// from one whose interface has not appeared yet.
func (w *Watch) Follow(addrs []netip.Addr, sparse ...netip.Prefix) cluster.NodeNetwork {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.round++
	w.sparse = sparse
	var unresolved []netip.Addr
	// now counts the distinct addresses in addrs. If w.watched has more afterwards, it contains addresses that are no longer
	// wanted.
	now := 0
	for _, a := range addrs {
		before, isWatched := w.watched[a]
		if before != w.round {
			now++
			w.watched[a] = w.round
		}
		if isWatched || w.tables == nil {
			continue
		}
		if link, known := w.tables.linkOf(a); known {
			w.links[a] = link
		} else {
			unresolved = append(unresolved, a)
		}
	}
	if now < len(w.watched) {
		maps.DeleteFunc(w.watched, func(a netip.Addr, round uint64) bool {
			if round != w.round {
				delete(w.links, a)
			}
			return round != w.round
		})
	}
	w.probe(unresolved)
	if w.tables == nil {
		return cluster.NodeNetwork{}
	}
	links := maps.Clone(w.links)
	// If an address has gained an interface and lost it again since the last call, still return that interface.
	for a, link := range w.newLinks {
		if _, isWatched := w.watched[a]; isWatched && links[a] != link {
			links[a] = link
			w.changed()
		}
	}
	clear(w.newLinks)
	return cluster.NodeNetwork{LinkOf: links, Interfaces: maps.Clone(w.tables.interfaces)}
}

// probe has the kernel send ARP or NDP requests for the addresses, except for those in w.sparse.
func (w *Watch) probe(unresolved []netip.Addr) {
	for _, subnet := range w.sparse {
		unresolved = slices.DeleteFunc(unresolved, subnet.Contains)
	}
	if len(unresolved) == 0 {
		return
	}
	if err := resolve(unresolved); err != nil {
		w.log.Warn("cannot probe pod addresses: relying on the API server to report deleted pods", "error", err)
	}
}

// addrsWithoutLink returns the watched addresses for which no interface is known.
func (w *Watch) addrsWithoutLink() (addrs []netip.Addr) {
	for a := range w.watched {
		if _, known := w.links[a]; !known {
			addrs = append(addrs, a)
		}
	}
	return addrs
}

// refreshLinks brings w.links up to date and reports whether it changed.
func (w *Watch) refreshLinks() bool {
	now := make(map[netip.Addr]cluster.PodLink, len(w.watched))
	if w.tables != nil {
		for a := range w.watched {
			if link, known := w.tables.linkOf(a); known {
				now[a] = link
			}
		}
	}
	if maps.Equal(now, w.links) {
		return false
	}
	for a, link := range now {
		if w.links[a] == (cluster.PodLink{}) && w.newLinks[a] == (cluster.PodLink{}) {
			w.newLinks[a] = link
		}
	}
	w.links = now
	return true
}

// Run serves until the context ends. If the kernel has dropped events, Run reads all tables again.
func (w *Watch) Run(ctx context.Context) error {
	var socket *nl.NetlinkSocket
	failed := func(err error) {
		w.log.Warn("cannot watch the node's interfaces and routes, listing them again", "error", err)
	}
	return listwatch.Follower{
		Open: func() (_ *nl.NetlinkSocket, err error) {
			socket, err = w.open()
			return socket, err
		},
		OnMessage: func(m syscall.NetlinkMessage) { w.apply(func() bool { return w.applyEvent(m) }) },
		OnOverflow: func() {
			failed(unix.ENOBUFS)
			socket.Close() // its remaining events are older than those that were lost
		},
		OnError: failed,
	}.Run(ctx)
}

// open subscribes before it reads the tables, so that changes during the read are applied to its result.
func (w *Watch) open() (*nl.NetlinkSocket, error) {
	socket, err := subscribe()
	if err != nil {
		return nil, err
	}
	fresh, err := readTables()
	if err != nil {
		socket.Close()
		return nil, err
	}
	w.apply(func() bool {
		first := w.tables == nil
		w.tables = fresh
		// Until now Follow had no tables, so it could not tell which addresses to probe.
		if first {
			w.refreshLinks()
			w.probe(w.addrsWithoutLink())
		}
		return true
	})
	return socket, nil
}

// applyEvent applies an event to the tables, and reports whether an interface was deleted or has changed its bridge. The caller
// holds w.mu.
func (w *Watch) applyEvent(m syscall.NetlinkMessage) (rewired bool) {
	switch kind := m.Header.Type; kind {
	case unix.RTM_NEWLINK, unix.RTM_DELLINK:
		if u, err := decodeLink(m); err == nil {
			rewired = w.tables.link(u)
			// Probes that were sent while the interface had no carrier could not reach the pods behind it.
			if kind == unix.RTM_NEWLINK && w.tables.gainsCarrier(u.Attrs()) {
				w.probe(w.addrsWithoutLink())
			}
		}
	case unix.RTM_NEWROUTE, unix.RTM_DELROUTE:
		if r, err := decodeRoute(m); err == nil {
			w.tables.route(kind, r)
		}
	case unix.RTM_NEWNEIGH, unix.RTM_DELNEIGH:
		if n, err := netlink.NeighDeserialize(m.Data); err == nil {
			w.tables.neighbour(kind, *n)
		}
	}
	return rewired
}

// apply runs change under the lock. It calls w.changed if an address's interface has changed, or if change returns true.
func (w *Watch) apply(change func() bool) {
	w.mu.Lock()
	matters := change()
	matters = w.refreshLinks() || matters
	w.mu.Unlock()
	if matters {
		w.changed()
	}
}
