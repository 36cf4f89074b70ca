package conntrack

import (
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink"
)

// Find returns the entry of a zone that has the given reply tuple. If there is none, the error matches fs.ErrNotExist.
func Find(reply Tuple, zone uint16) (found Entry, err error) {
	var r netlink.Request
	r.BeginNetfilter(getEntries, unix.NLM_F_ACK, 1, reply.family())
	reply.put(&r, ctaTupleReply)
	if zone != 0 {
		r.Put16(ctaZone, zone)
	}
	r.End()
	if err := dump(&r, func(m []byte) (err error) {
		found, err = parse(m)
		return err
	}); err != nil {
		return Entry{}, fmt.Errorf("find the conntrack entry with reply tuple %s in zone %d: %w", reply, zone, err)
	}
	return found, nil
}
