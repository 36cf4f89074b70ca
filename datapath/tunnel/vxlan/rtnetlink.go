package vxlan

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// conn is an rtnetlink socket in the network namespace that it was dialled in. It is used instead of
// vishvananda/netlink because thousands of routes have to be sent in few system calls, and the kernel has
// to filter the dumps.
type conn struct {
	*netlink.Socket
	writes int // messages sent that change something
	reads  int // messages received in dumps
}

// request is one message that changes something.
type request struct {
	typ   uint16
	flags uint16
	body  []byte
	what  func() string // for the error: "add route …"
	// harmless are the errors that mean that the work was already done.
	harmless []unix.Errno
	// ambiguous marks the removal of a route or rule that the request cannot identify exactly, so that the kernel may remove a
	// similar one instead. applyTables then compares the kernel with the plan again.
	ambiguous bool
}

func dial() (*conn, error) { return dialWithBuffer(0) }

// dialWithBuffer is dial with a receive buffer of the given size.
func dialWithBuffer(bytes int) (*conn, error) {
	sock, err := netlink.Open(netlink.Config{Protocol: unix.NETLINK_ROUTE, ReceiveBuffer: bytes})
	if err != nil {
		return nil, err
	}
	if err := unix.SetsockoptInt(sock.FD(), unix.SOL_NETLINK, unix.NETLINK_GET_STRICT_CHK, 1); err != nil {
		return nil, errors.Join(fmt.Errorf("ask rtnetlink for strict checking, which needs Linux 4.20 or newer: %w", err), sock.Close())
	}
	return &conn{Socket: sock}, nil
}

// batchSize is the number of messages in one sendto. Each error comes back in its own datagram, and all must fit the
// receive buffer.
const batchSize = 128

// maxListedRefusals is the number of refusals that an error spells out: thousands in one log line help nobody.
const maxListedRefusals = 10

// change sends the requests in order and goes on after one that the kernel
// refuses. Only the last of a batch asks for an acknowledgement; refusals are
// answered in any case.
func (c *conn) change(ctx context.Context, reqs []request) error {
	var errs []error
	for part := range slices.Chunk(reqs, batchSize) {
		if err := ctx.Err(); err != nil {
			return errors.Join(append(errs, err)...)
		}
		var out netlink.Request
		var seq uint32
		for _, r := range part {
			seq = c.NextSeq()
			put(&out, r.typ, r.flags, seq, r.body)
		}
		out.AskForAck()
		first := seq + 1 - uint32(len(part))
		c.writes += len(part)
		if err := c.Send(out.Bytes()); err != nil {
			return errors.Join(append(errs, fmt.Errorf("%s: %w", part[0].what(), err))...)
		}
		for answeredLast := false; !answeredLast; {
			err := c.Receive(func(h netlink.Header, body []byte) error {
				if h.Type != unix.NLMSG_ERROR || h.Seq-first >= uint32(len(part)) { // not an answer to this batch
					return nil
				}
				r := part[h.Seq-first]
				answeredLast = answeredLast || h.Seq == seq
				err := netlink.ParseError(h, body)
				isHarmless := slices.ContainsFunc(r.harmless, func(e unix.Errno) bool { return errors.Is(err, e) })
				if err != nil && !isHarmless {
					errs = append(errs, fmt.Errorf("%s: %w", r.what(), err))
				}
				return nil
			})
			if err != nil {
				return errors.Join(append(errs, err)...)
			}
		}
	}
	if len(errs) > maxListedRefusals {
		errs = append(errs[:maxListedRefusals:maxListedRefusals], fmt.Errorf("and %d more", len(errs)-maxListedRefusals))
	}
	return errors.Join(errs...)
}

// dump calls each for every message of a dump; the body is valid only during the call. It calls reset before each
// attempt, and starts again if a change interrupts the dump.
func (c *conn) dump(typ uint16, body []byte, reset func(), each func(body []byte)) error {
	var r netlink.Request
	put(&r, typ, unix.NLM_F_DUMP, 0, body)
	_, err := listwatch.RetryDump(func() (struct{}, error) {
		reset()
		return struct{}{}, c.Ask(&r, func(body []byte) error {
			c.reads++
			each(body)
			return nil
		})
	})
	return err
}

// get sends a request and returns the one message that answers it.
func (c *conn) get(typ uint16, body []byte) (answer []byte, err error) {
	var r netlink.Request
	put(&r, typ, unix.NLM_F_ACK, 0, body)
	err = c.Ask(&r, func(body []byte) error {
		answer = bytes.Clone(body)
		return nil
	})
	return answer, err
}

func put(r *netlink.Request, typ, flags uint16, seq uint32, body []byte) {
	r.Begin(typ, flags, seq)
	r.Append(body...)
	r.End()
}
