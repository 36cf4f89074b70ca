package sweep

import (
	"context"
	"errors"
	"log/slog"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/conntrack/prompt"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

// End terminates connections of this node's pods. An entry for which needsReset is true gets a special ct mark, which makes the
// node's rules answer its next packet with a TCP reset. The other entries are deleted. The node sends the reset itself, because a
// partner's firewall may silently drop a packet of an unknown connection.
func End(marks tunnel.Marks, entries []conntrack.Entry, needsReset func(*conntrack.Entry) bool, log *slog.Logger) error {
	if len(entries) == 0 {
		return nil
	}
	var toMark, toDelete, unansweredSYNs, open []conntrack.Entry // open: established TCP connections
	for _, e := range entries {
		if e.Open() {
			open = append(open, e)
		}
		switch {
		case !needsReset(&e) && isConnect(&e): // a TCP connection attempt without a reply
			unansweredSYNs = append(unansweredSYNs, e)
		case !needsReset(&e):
			toDelete = append(toDelete, e)
		default:
			toMark = append(toMark, withResetMark(marks, &e))
		}
	}
	w, err := conntrack.NewWriter()
	if err != nil {
		return err
	}
	defer w.Close()
	// An attempt that was answered in the meantime is a connection now, so the recursive call resets it.
	answered, err := deleteConnects(marks, unansweredSYNs)
	err = errors.Join(err, w.Update(toMark), w.Delete(toDelete), End(marks, answered, always, log))
	if err != nil || len(open) == 0 {
		return err
	}
	// A pod that only reads sends no next packet, and would never get its reset. prompt.Send makes it send an ACK.
	if _, err := prompt.Send(context.Background(), open); err != nil {
		log.Warn("cannot reset idle connections that have bypassed the VIP", "error", err)
	}
	return nil
}

func always(*conntrack.Entry) bool { return true }

func never(*conntrack.Entry) bool { return false }

func withResetMark(marks tunnel.Marks, e *conntrack.Entry) conntrack.Entry {
	return conntrack.Entry{Original: e.Original, Mark: e.Mark&^marks.Mask | steer.ResetMark(marks).Value}
}

// deleteConnects deletes the entries of unanswered TCP connection attempts, so that the next SYN is classified again. But if the
// handshake completed just before the deletion, a live connection would be left without an entry. So deleteConnects first sets
// the reset mark, which stops the pod's packets, and then reads the entries again. It deletes only those that are still
// unanswered, and returns the others.
func deleteConnects(marks tunnel.Marks, unansweredSYNs []conntrack.Entry) (answered []conntrack.Entry, err error) {
	var stopped, unanswered []conntrack.Entry
	var tuples []conntrack.Tuple
	for _, e := range unansweredSYNs {
		stopped = append(stopped, withResetMark(marks, &e))
		tuples = append(tuples, e.Original)
	}
	if err := conntrack.UpdateAll(stopped); err != nil {
		return nil, err
	}
	err = conntrack.LookUp(tuples, func(e *conntrack.Entry) {
		if isConnect(e) {
			unanswered = append(unanswered, *e)
		} else {
			answered = append(answered, *e)
		}
	})
	for _, e := range unanswered {
		err = errors.Join(err, conntrack.Delete(e))
	}
	return answered, err
}
