package nft

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"
)

// mirror is a copy of one table in the kernel. It follows the kernel's events for set elements, whoever
// changed them, because listing thousands of elements to add one takes longer than all the rest. The copy
// is trusted only while its generation equals the kernel's. After any other change to the table, and
// after lost events, the whole table is read again.
type mirror struct {
	family     family
	table      string
	bufferSize int // of the socket, in bytes; other programs' events queue there too

	socket      *os.File                  // nil if not subscribed
	namespace   uint64                    // inode of the socket's network namespace
	have        *kernelTable              // nil if the table must be read again
	events      map[string][]elementEvent // by set; received, but not yet merged into have
	generation  uint32                    // the generation of the ruleset that have reflects
	appliedUpTo uint32                    // up to this generation the table is known to be as it was applied
	standInGone bool                      // no stand-in copy of the table is left in the kernel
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
		now, err := Generation()
		if err != nil {
			return nil, err
		}
		if m.have != nil && m.generation == now {
			return m.have, nil
		}
	}
	return m.read()
}

// read reads the whole table. Events from before the read may still arrive. They set an older generation, so the copy
// is not trusted until all of them have been received.
func (m *mirror) read() (have *kernelTable, err error) {
	m.have = nil
	m.readEvents()
	if err := m.subscribe(); err != nil {
		return nil, err
	}
	have, m.generation, err = read(m.family, m.table)
	m.have = have
	return have, err
}

// subscribe opens the event socket in the network namespace of the calling thread, unless it is open there already.
func (m *mirror) subscribe() error {
	var ns unix.Stat_t
	if err := unix.Stat("/proc/thread-self/ns/net", &ns); err != nil {
		return fmt.Errorf("find the network namespace: %w", err)
	}
	if m.socket != nil && m.namespace == ns.Ino {
		return nil
	}
	m.unsubscribe()
	// The socket is blocking, which keeps it out of the runtime's poller: the kernel would wake that at every event.
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return fmt.Errorf("open a netlink socket: %w", err)
	}
	socket := os.NewFile(uintptr(fd), "nftables")
	if unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUFFORCE, m.bufferSize) != nil {
		err = unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, m.bufferSize)
	}
	if err == nil {
		err = unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: 1 << (unix.NFNLGRP_NFTABLES - 1)})
	}
	if err != nil {
		_ = socket.Close()
		return fmt.Errorf("subscribe to changes of the rules: %w", err)
	}
	m.socket, m.namespace = socket, ns.Ino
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
// losses until the socket is empty (net/netlink/af_netlink.c, netlink_overrun).
func (m *mirror) readEvents() {
	defer m.mergeEvents()
	buf := make([]byte, 64<<10)
	for m.socket != nil {
		n, from, err := unix.Recvfrom(int(m.socket.Fd()), buf, unix.MSG_DONTWAIT|unix.MSG_TRUNC)
		sender, _ := from.(*unix.SockaddrNetlink)
		switch {
		case errors.Is(err, unix.EINTR):
		case errors.Is(err, unix.EAGAIN):
			return
		case err != nil || n > len(buf):
			m.unsubscribe()
			return
		case sender != nil && sender.Pid != 0: // any process may send to a netlink socket
		default:
			m.takeDatagram(buf[:n])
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

// takeDatagram processes one datagram of events.
func (m *mirror) takeDatagram(datagram []byte) {
	messages, err := syscall.ParseNetlinkMessage(datagram)
	if err != nil {
		m.unsubscribe()
		return
	}
	for _, msg := range messages {
		if m.have == nil {
			return
		}
		kind := msg.Header.Type
		if kind>>8 != unix.NFNL_SUBSYS_NFTABLES || len(msg.Data) < nl.SizeofNfgenmsg {
			continue
		}
		if err := m.takeEvent(int(kind&0xff), family(msg.Data[0]), string(msg.Data[nl.SizeofNfgenmsg:])); err != nil {
			m.have = nil
		}
	}
}

// takeEvent processes one event. In every message but NEWGEN, attribute 1 is the name of the table
// (include/uapi/linux/netfilter/nf_tables.h).
func (m *mirror) takeEvent(message int, f family, attrs string) error {
	const tableName = 1
	var set, list string
	ours := true
	if err := each(attrs, func(kind uint16, value string) error {
		switch {
		case message == unix.NFT_MSG_NEWGEN:
			if kind == unix.NFTA_GEN_ID {
				m.generation = be32(value)
			}
		case kind == tableName:
			ours = f == m.family && text(value) == m.table
		case kind == unix.NFTA_SET_ELEM_LIST_SET:
			set = text(value)
		case kind == unix.NFTA_SET_ELEM_LIST_ELEMENTS:
			list = value
		}
		return nil
	}); err != nil || !ours || message == unix.NFT_MSG_NEWGEN {
		return err
	}
	if message == unix.NFT_MSG_NEWTABLE && m.have.exists {
		return nil // only the table's owner has changed
	}
	if _, known := m.have.elements[set]; !known || message != unix.NFT_MSG_NEWSETELEM && message != unix.NFT_MSG_DELSETELEM {
		m.have = nil
		return nil
	}
	return each(list, func(_ uint16, e string) error {
		is, err := elementOf(e)
		if m.events == nil {
			m.events = map[string][]elementEvent{}
		}
		m.events[set] = append(m.events[set], elementEvent{is, message == unix.NFT_MSG_DELSETELEM})
		return err
	})
}
