package nft

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
	"github.com/sallyport/sallyport/internal/netlink"
)

// mirror is a copy of one table in the kernel. It follows the kernel's events for set elements, whoever
// changed them, because listing thousands of elements to add one takes longer than all the rest. The copy
// is trusted only while its generation equals the kernel's. After any other change to the table, and
// after lost events, the whole table is read again.
type mirror struct {
	table      wire.Table
	bufferSize int           // of the event socket, in bytes; other programs' events queue there too
	cache      *flattenCache // for compiling the table; a shared one would forget each table while it compiles the others

	namespace uint64          // inode of the network namespace of conn and socket
	conn      *wire.Conn      // reads and writes the table; nil before the first use
	socket    *netlink.Socket // receives events; nil if not subscribed

	have            *kernelTable              // the copy; nil if the table must be read again
	events          map[string][]elementEvent // by set; received, but not yet merged into have
	generation      uint32                    // the generation of the ruleset that have reflects
	checkedUpTo     uint32                    // the generation after the last Apply, which has repaired all earlier changes
	owned           bool                      // conn owns the table (NFT_TABLE_F_OWNER), so no other program can change it
	lastApplyFailed bool
	tempCopyGone    bool // no temporary copy of the table (see Applier.replace) is left in the kernel
}

// eventBufferSize has room for the events of some ten thousand elements between two Applies.
const eventBufferSize = 4 << 20

// current returns the table as it is now. The result belongs to the mirror: it is read-only, and valid
// until the next call.
func (m *mirror) current() (*kernelTable, error) {
	if err := m.subscribe(); err != nil {
		return nil, err
	}
	if m.have != nil {
		m.readEvents()
		now, err := generation(m.conn)
		if err != nil {
			return nil, err
		}
		if m.have != nil && m.generation == now {
			return m.have, nil
		}
	}
	return m.read()
}

// read reads the whole table. Events from before the read may still arrive afterwards, and each sets m.generation back to its
// own. That is safe: the generation then differs from the kernel's, so current does not trust the copy until the last of those
// events has arrived.
func (m *mirror) read() (have *kernelTable, err error) {
	m.have = nil
	m.readEvents()
	if err := m.subscribe(); err != nil {
		return nil, err
	}
	have, m.generation, err = read(m.conn, m.table)
	m.have = have
	return have, err
}

// connect opens the connection in the network namespace of the calling thread, unless it is open there already.
func (m *mirror) connect() (err error) {
	var ns unix.Stat_t
	if err := unix.Stat("/proc/thread-self/ns/net", &ns); err != nil {
		return fmt.Errorf("find the network namespace: %w", err)
	}
	if m.conn != nil && m.namespace == ns.Ino {
		return nil
	}
	if m.unsubscribe(); m.conn != nil {
		_ = m.conn.Close()
	}
	m.namespace, m.owned = ns.Ino, false
	m.conn, err = wire.Open()
	return err
}

// subscribe connects, and opens the event socket unless it is open already.
func (m *mirror) subscribe() (err error) {
	if err := m.connect(); err != nil || m.socket != nil {
		return err
	}
	m.socket, err = netlink.Open(netlink.Config{
		Protocol: unix.NETLINK_NETFILTER, Groups: 1 << (unix.NFNLGRP_NFTABLES - 1), ReceiveBuffer: m.bufferSize,
	})
	if err != nil {
		return fmt.Errorf("subscribe to changes of the rules: %w", err)
	}
	return nil
}

// unsubscribe closes the event socket and forgets the copy of the table.
func (m *mirror) unsubscribe() {
	if m.socket != nil {
		_ = m.socket.Close()
	}
	m.socket, m.have = nil, nil
}

// readEvents processes all queued events. It closes a socket that has overrun, because the kernel reports no further
// losses until the socket is empty.
func (m *mirror) readEvents() {
	defer m.mergeEvents()
	for m.socket != nil {
		switch err := m.socket.ReceiveQueued(m.takeMessage); {
		case errors.Is(err, netlink.ErrNothingQueued):
			return
		case err != nil:
			m.unsubscribe()
		}
	}
}

// mergeEvents applies the received element events to have.
func (m *mirror) mergeEvents() {
	if m.have != nil {
		for set, all := range m.events {
			m.have.elements[set] = m.have.elements[set].withEvents(all)
		}
	}
	m.events = nil
}

func (m *mirror) takeMessage(h netlink.Header, body []byte) error {
	if m.have == nil || h.Type>>8 != unix.NFNL_SUBSYS_NFTABLES || len(body) < wire.GenericHeaderLen {
		return nil
	}
	return m.takeEvent(int(h.Type&0xff), family(body[0]), string(body[wire.GenericHeaderLen:]))
}

// takeEvent processes one event. In every message but NEWGEN, attribute 1 is the name of the table
// (include/uapi/linux/netfilter/nf_tables.h).
func (m *mirror) takeEvent(message int, f family, attrs string) error {
	const tableName = 1
	var set, list string
	isMirroredTable := true
	if err := netlink.Attributes(attrs, func(kind uint16, value string) error {
		switch {
		case message == unix.NFT_MSG_NEWGEN:
			if kind == unix.NFTA_GEN_ID {
				m.generation = wire.Uint32(value)
			}
		case kind == tableName:
			isMirroredTable = m.table == wire.Table{Family: f, Name: wire.Text(value)}
		case kind == unix.NFTA_SET_ELEM_LIST_SET:
			set = wire.Text(value)
		case kind == unix.NFTA_SET_ELEM_LIST_ELEMENTS:
			list = value
		}
		return nil
	}); err != nil || !isMirroredTable || message == unix.NFT_MSG_NEWGEN {
		return err
	}
	if message == unix.NFT_MSG_NEWTABLE && m.have.exists {
		return nil // only the table's owner has changed
	}
	// The copy follows only changes to the elements of known sets. After any other event, the table must be read again.
	if _, known := m.have.elements[set]; !known || message != unix.NFT_MSG_NEWSETELEM && message != unix.NFT_MSG_DELSETELEM {
		m.have = nil
		return nil
	}
	if m.events == nil {
		m.events = map[string][]elementEvent{}
	}
	return wire.DecodeElements(list, func(e wire.Element) {
		m.events[set] = append(m.events[set], elementEvent{elementOf(e), message == unix.NFT_MSG_DELSETELEM})
	})
}
