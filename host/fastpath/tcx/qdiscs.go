package tcx

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// qdiscs caches which interfaces have a qdisc that rules out the fast path (see qdiscReasons), until the kernel reports a
// change. The dump visits every interface of the host, and CheckForeignFilters needs the result several times a second.
type qdiscs struct {
	events  *netlink.Socket
	reasons map[int]string // why, by ifindex; nil: a new dump is needed
}

func watchQdiscs() (*qdiscs, error) {
	events, err := netlink.Open(netlink.Config{Protocol: unix.NETLINK_ROUTE, Groups: unix.RTMGRP_TC})
	if err != nil {
		return nil, fmt.Errorf("watch queueing disciplines: %w", err)
	}
	return &qdiscs{events: events}, nil
}

// read returns the reasons by ifindex. It dumps the qdiscs again if any tc event has arrived.
func (q *qdiscs) read() (_ map[int]string, err error) {
	for {
		err := q.events.ReceiveQueued(func(netlink.Header, []byte) error { return nil })
		if errors.Is(err, netlink.ErrNothingQueued) {
			break
		}
		q.reasons = nil
		if err != nil && !errors.Is(err, unix.ENOBUFS) {
			return nil, fmt.Errorf("watch queueing disciplines: %w", err)
		}
	}
	if q.reasons == nil {
		q.reasons, err = qdiscReasons()
	}
	return q.reasons, err
}
