package conntrack

import (
	"errors"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/sysctl"
)

// ErrNoRoom means that replicated entries were left out. A standby's table may be smaller or fuller than the holder's, and must
// keep room for the host's own connections.
var ErrNoRoom = errors.New("the conntrack table is 90% full, and the rest is left to this host: raise net.netfilter.nf_conntrack_max")

// recountAfter is how many further entries may be written on one reading of the table's size.
const recountAfter = 256

// Size returns the number of entries in all zones, and their limit, which is 0 if there is none.
func Size() (count, most int, err error) {
	count, countErr := sysctl.Int("net/netfilter/nf_conntrack_count")
	most, maxErr := sysctl.Int("net/netfilter/nf_conntrack_max")
	return count, most, errors.Join(countErr, maxErr)
}

// roomFor returns how many of n replicated entries may be written without filling the table beyond 90%. w.room is the number
// that may still be written before the table's size is read again.
func (w *Writer) roomFor(n int) int {
	if n > w.room {
		w.room = n + recountAfter
		if count, most, err := Size(); err == nil && most > 0 {
			w.room = min(w.room, max(0, most*9/10-count))
		}
	}
	n = min(n, w.room)
	w.room -= n
	return n
}

// updateWithoutRoom updates the entries that exist. It returns ErrNoRoom only if one is missing: a snapshot of entries that the
// table has already needs no room.
func (w *Writer) updateWithoutRoom(entries []Entry) error {
	refused, err := w.each(entries, (*Entry).update)
	missing, errs := splitRefusals(entries, refused, unix.ENOENT, "update")
	if len(missing) > 0 {
		errs = slices.Insert(errs, 0, ErrNoRoom)
	}
	return errors.Join(append(errs, err)...)
}
