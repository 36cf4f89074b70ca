package conntrack

import (
	"fmt"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// Before it dumps a large table, this package inserts temporary entries, called milestones, which make the kernel interrupt the
// dump at short intervals (see milestones.go). The insertions cause conntrack events for all listeners on the host. The default
// socket buffer holds about 170 events, and the milestones of one dump request (a walk) cause more than that. So they are
// inserted in bursts, and each burst waits until other software has read the events of the burst before.

const (
	// If a listener has more than minBacklogToWait bytes queued, the next burst waits. It would otherwise leave little room for
	// other events.
	minBacklogToWait = 64 << 10
	// Above maxBacklogToWait, the burst does not wait. Such a listener has a larger buffer, or has lost events already.
	maxBacklogToWait = 200 << 10
)

// maxListenerWait is how long one walk waits for listeners in total.
var maxListenerWait = 200 * time.Millisecond

// awaitListeners waits for at most patience while another program's listener lags, and returns the time that is left.
func awaitListeners(patience time.Duration) time.Duration {
	deadline := time.Now().Add(patience)
	for time.Now().Before(deadline) && listenerLags() {
		time.Sleep(2 * burstPause)
	}
	return time.Until(deadline)
}

// listenerLags reports whether a conntrack event socket of other software has a backlog. It skips Sallyport's listeners: their
// buffers are large, and an agent reads only once a second.
func listenerLags() bool {
	sockets, _ := os.ReadFile("/proc/thread-self/net/netlink") // without the list, bursts are only paced
	for line := range strings.Lines(string(sockets)) {
		var address string
		var protocol, port, groups, queued uint32
		_, err := fmt.Sscanf(line, "%s %d %d %x %d", &address, &protocol, &port, &groups, &queued)
		listens := err == nil && protocol == unix.NETLINK_NETFILTER && groups&Everything.groups() != 0
		isWorthWaiting := minBacklogToWait < queued && queued <= maxBacklogToWait
		if listens && !isSallyport(port, groups) && isWorthWaiting {
			return true
		}
	}
	return false
}

// isSallyport reports whether a netlink socket belongs to this process (isOwn), or to another Sallyport process. Those bind their
// sockets to port IDs in one range, which begins at sallyportPortBase and has portsPerProcess IDs for each PID.
//
// The range alone proves too little: one in eight of the IDs that the kernel chooses for other software falls into it. So the
// socket must also subscribe to the same events as one of Sallyport's listeners: onlyNew or Changes.
func isSallyport(port, groups uint32) bool {
	const mostPIDs = 1 << 22 // PID_MAX_LIMIT
	hasOurPort := port&^(mostPIDs*portsPerProcess-1) == sallyportPortBase
	hasOurGroups := groups == onlyNew.groups() || groups == Changes.groups()
	return isOwn(port) || (hasOurPort && hasOurGroups)
}
