package conntrack

import (
	"cmp"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// Find returns the entry of a zone that has the given reply tuple. The kernel searches both directions, so an original tuple
// finds its entry too. If there is none, the error matches fs.ErrNotExist.
func (w *Writer) Find(reply Tuple, zone uint16) (found Entry, err error) {
	var r netlink.Request
	r.BeginNetfilter(getEntries, unix.NLM_F_ACK, 1, reply.family())
	reply.put(&r, ctaTupleReply)
	if zone != 0 {
		r.Put16(ctaZone, zone)
	}
	r.End()
	if err := w.sock.Ask(&r, func(m []byte) (err error) {
		found, err = parse(m)
		return err
	}); err != nil {
		return Entry{}, fmt.Errorf("find the conntrack entry with reply tuple %s in zone %d: %w", reply, zone, err)
	}
	return found, nil
}

// LookUp calls see for each entry of zone 0 that has one of the tuples, in either direction.
func LookUp(tuples []Tuple, see func(*Entry)) error { return lookUp(0, tuples, see) }

func lookUp(zone uint16, tuples []Tuple, see func(*Entry)) error {
	if len(tuples) == 0 {
		return nil
	}
	w, err := NewWriter()
	if err != nil {
		return err
	}
	defer w.Close()
	for _, t := range tuples {
		if e, err := w.Find(t, zone); err == nil {
			see(&e)
		} else if !errors.Is(err, unix.ENOENT) {
			return err
		}
	}
	return nil
}

// MakeLiberal turns off the window checks of the TCP entry with the given original tuple. If there is none, the error matches
// fs.ErrNotExist.
func (w *Writer) MakeLiberal(original Tuple, zone uint16) error {
	e := Entry{Original: original, Zone: zone}
	// Entry.update builds a request that sets the liberal flag. refused has the kernel's error for each entry, by index.
	refused, err := w.each([]Entry{e}, (*Entry).update)
	if err = cmp.Or(err, refused[0]); err != nil {
		return e.wrap("update", err)
	}
	return nil
}
