package conntrack

import (
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// creating asks for an entry as insertion does, but with what is given.
func creating(put func(*Entry, *netlink.Request)) buildFunc {
	return func(e *Entry, r *netlink.Request, seq uint32) error {
		e.begin(r, newEntry, unix.NLM_F_CREATE|unix.NLM_F_EXCL, seq)
		put(e, r)
		r.End()
		return nil
	}
}

// InsertTranslatedReply creates an entry the obvious way, which does not translate.
func InsertTranslatedReply(e Entry) error {
	return execute(e, creating(func(e *Entry, r *netlink.Request) {
		e.putState(r, liberal)
		e.Reply.put(r, ctaTupleReply)
	}), "create")
}

// InsertStrict creates an entry as Insert does, whose windows are tracked.
func InsertStrict(e Entry) error {
	return execute(e, creating(func(e *Entry, r *netlink.Request) {
		e.putState(r, flagChange{})
		untranslated := e.Original.Inverse()
		untranslated.put(r, ctaTupleReply)
		e.putSourceNAT(r)
	}), "create")
}

// UpdateTranslation updates the translation, which the kernel refuses.
func UpdateTranslation(e Entry) error {
	return execute(e, func(e *Entry, r *netlink.Request, seq uint32) error {
		e.begin(r, newEntry, 0, seq)
		e.putSourceNAT(r)
		r.End()
		return nil
	}, "update")
}

// ShrinkBuffer leaves room for a few events only.
func (l *Listener) ShrinkBuffer() error {
	return unix.SetsockoptInt(l.sock.FD(), unix.SOL_SOCKET, unix.SO_RCVBUF, 1)
}

// Together is for how long events gather while few connections begin.
const Together = calmMillis * time.Millisecond

// Reading reports whether this process is dumping the table.
func Reading() bool {
	if dumpMu.TryLock() {
		dumpMu.Unlock()
		return false
	}
	return true
}

// UpdateAsAnother is Update from a socket as another process has it.
func UpdateAsAnother(e Entry) error {
	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.NETLINK_NETFILTER)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(fd) }()
	var r netlink.Request
	if err := e.update(&r, 1); err != nil {
		return err
	}
	return unix.Sendto(fd, r.Bytes(), 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
}

// Sparse is how many events are read singly before they gather.
const Sparse = sparseEvents

// DelayEndsForever makes the ends of connections wait for an urgent event, until the test ends.
func DelayEndsForever(t *testing.T) {
	before := maxEndDelay
	t.Cleanup(func() { maxEndDelay = before })
	maxEndDelay = time.Hour
}
