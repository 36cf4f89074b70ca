package conntrack

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// Writer changes the conntrack table in bulk, about a hundred entries for each system call. It is not safe for concurrent use.
type Writer struct {
	sock *netlink.Socket
	seq  uint32

	request    netlink.Request // this and the slices below are reused by every call
	put, ended []Entry         // for Scope.Apply: the entries to write, and those to delete
	room       int             // how many entries may be added before roomFor reads the table's size again
}

// requestsPerSend is how many requests are sent before the answers are read. The socket's buffer must have room for an
// error for each.
const requestsPerSend = 128

// NewWriter opens a Writer, which the caller must close.
func NewWriter() (*Writer, error) {
	sock, err := openSocket()
	if err != nil {
		return nil, err
	}
	return &Writer{sock: sock}, nil
}

// Close closes the writer's socket.
func (w *Writer) Close() { _ = w.sock.Close() }

// Put creates the entries as Insert does, and updates those that exist. If another entry has the reply tuple of a given one,
// Put deletes that other entry: two live connections cannot share a reply tuple, so the other has ended. The error lists the
// entries that the kernel refused; the others are written.
func (w *Writer) Put(entries []Entry) error {
	refused, err := w.each(entries, (*Entry).insertion)
	exist, errs := splitRefusals(entries, refused, unix.EEXIST, "create")
	if len(exist) == 0 || err != nil {
		return errors.Join(append(errs, err)...)
	}
	// EEXIST means that the original or the reply tuple is taken. If no entry has the reply tuple, the entry with the original
	// tuple is left from an earlier connection with another SNAT port or address. An update cannot change NAT, so that entry is
	// deleted here, and created again below.
	if refused, err = w.each(exist, (*Entry).lookupByReply); err == nil {
		outdated, _ := splitRefusals(exist, refused, unix.ENOENT, "look up")
		_, err = w.each(outdated, (*Entry).deletion)
	}
	if err != nil {
		return errors.Join(append(errs, err)...)
	}
	refused, err = w.each(exist, (*Entry).update)
	// The kernel answers EBUSY to an update that would clear IPS_ASSURED. Those entries are updated again with Status 0, which
	// leaves their status unchanged.
	var assured []Entry
	for i, e := range exist {
		if errors.Is(refused[i], unix.EBUSY) {
			delete(refused, i)
			e.Status = 0
			assured = append(assured, e)
		}
	}
	// ENOENT means that no entry has the original tuple. Whichever entry has the reply tuple is deleted, and the insertion is
	// repeated.
	clashing, more := splitRefusals(exist, refused, unix.ENOENT, "update")
	errs = append(append(errs, more...), w.Update(assured))
	if len(clashing) == 0 || err != nil {
		return errors.Join(append(errs, err)...)
	}
	if _, err = w.each(clashing, (*Entry).deletionByReply); err != nil {
		return errors.Join(append(errs, err)...)
	}
	refused, err = w.each(clashing, (*Entry).insertion)
	_, more = splitRefusals(clashing, refused, 0, "create")
	return errors.Join(append(append(errs, more...), err)...)
}

// Add creates the entries, but skips those whose original or reply tuple is taken.
func (w *Writer) Add(entries []Entry) error {
	refused, err := w.each(entries, (*Entry).insertion)
	_, errs := splitRefusals(entries, refused, unix.EEXIST, "create")
	return errors.Join(append(errs, err)...)
}

// Update changes entries as the function Update does; one that is gone is no error.
func (w *Writer) Update(entries []Entry) error { return w.update(entries, (*Entry).update) }

func (w *Writer) update(entries []Entry, build buildFunc) error {
	refused, err := w.each(entries, build)
	_, errs := splitRefusals(entries, refused, unix.ENOENT, "update")
	return errors.Join(append(errs, err)...)
}

// Delete removes entries; one that is gone already is no error.
func (w *Writer) Delete(entries []Entry) error {
	refused, err := w.each(entries, (*Entry).deletion)
	_, errs := splitRefusals(entries, refused, unix.ENOENT, "delete")
	return errors.Join(append(errs, err)...)
}

// ErrClosed means that the Writer is closed.
var ErrClosed = errors.New("the netlink socket is closed")

func socketError(err error) error {
	if errors.Is(err, os.ErrClosed) {
		err = ErrClosed
	}
	return fmt.Errorf("change conntrack entries: %w", err)
}

// lookupByReply builds an update that changes nothing. It fails with ENOENT if no entry has e's reply tuple.
func (e *Entry) lookupByReply(r *netlink.Request, seq uint32) error {
	r.BeginNetfilter(newEntry, 0, seq, e.Original.family())
	e.Reply.put(r, ctaTupleReply)
	e.putZone(r)
	r.End()
	return nil
}

// splitRefusals returns the entries that were refused with the expected errno, and an error for each other refusal. If expected
// is 0, every refusal is an error. doing is the verb for the errors' texts.
func splitRefusals(entries []Entry, refused map[int]error, expected unix.Errno, doing string) (matching []Entry, errs []error) {
	if len(refused) == 0 {
		return nil, nil
	}
	for i, e := range entries {
		switch err := refused[i]; {
		case err == nil:
		case expected != 0 && errors.Is(err, expected):
			matching = append(matching, e)
		default:
			errs = append(errs, e.wrap(doing, err))
		}
	}
	return matching, errs
}

// buildFunc appends the request for one entry. If it returns an error, the entry is left out.
type buildFunc func(e *Entry, r *netlink.Request, seq uint32) error

// each sends a request for each entry, and returns the refusals by index.
func (w *Writer) each(entries []Entry, build buildFunc) (refused map[int]error, err error) {
	refuse := func(i int, err error) {
		if refused == nil {
			refused = map[int]error{}
		}
		refused[i] = err
	}
	for begin := 0; begin < len(entries); begin += requestsPerSend {
		end := min(begin+requestsPerSend, len(entries))
		first, last := w.seq+1, uint32(0)
		w.request.Reset()
		for i := begin; i < end; i++ {
			w.seq++
			if err := build(&entries[i], &w.request, w.seq); err != nil {
				refuse(i, err)
				continue
			}
			last = w.seq
		}
		if len(w.request.Bytes()) == 0 {
			continue
		}
		// The kernel always reports errors. The acknowledgement of the last request marks the end of them.
		w.request.AskForAck()
		if err := w.sock.Send(w.request.Bytes()); err != nil {
			return refused, socketError(err)
		}
		if err := w.answers(first, last, func(seq uint32, err error) { refuse(begin+int(seq-first), err) }); err != nil {
			return refused, socketError(err)
		}
	}
	return refused, nil
}

// execute sends the request for one entry, and returns the kernel's answer.
func execute(e Entry, build buildFunc, doing string) error {
	w, err := NewWriter()
	if err != nil {
		return err
	}
	defer w.Close()
	refused, err := w.each([]Entry{e}, build)
	if err == nil && refused[0] != nil {
		err = e.wrap(doing, refused[0])
	}
	return err
}

func (e *Entry) wrap(doing string, err error) error {
	return fmt.Errorf("%s conntrack entry %s in zone %d: %w", doing, e.Original, e.Zone, err)
}

// answers reads the kernel's replies to the requests with the sequence numbers first to last, and calls refuse for each error.
func (w *Writer) answers(first, last uint32, refuse func(seq uint32, err error)) error {
	for done := false; !done; {
		err := w.sock.Receive(func(h netlink.Header, body []byte) error {
			// Skip the replies that are left from an earlier call that failed half way. The range test subtracts, because
			// sequence numbers wrap around.
			if h.Type != unix.NLMSG_ERROR || h.Seq-first > last-first {
				return nil
			}
			if err := netlink.ParseError(h, body); err != nil {
				refuse(h.Seq, err)
			}
			done = done || h.Seq == last
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
