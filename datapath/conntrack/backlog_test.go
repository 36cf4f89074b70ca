package conntrack

import (
	"errors"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/netlink"
)

func foreignListener(t *testing.T) *netlink.Socket {
	sock, err := netlink.Open(netlink.Config{
		Protocol: unix.NETLINK_NETFILTER, Groups: Everything.groups(), Ports: slices.Values([]uint32{sallyportPortBase}), ReceiveBuffer: 104 << 10, // doubled, it is the default
	})
	noError(t, err)
	t.Cleanup(func() { sock.Close() })
	return sock
}

func TestMilestonesWaitForASlowListener(t *testing.T) {
	netns.Test(t)
	defer func(before time.Duration) { maxListenerWait = before }(maxListenerWait)
	maxListenerWait = time.Minute
	const milestones = 300
	sock := foreignListener(t)
	result := make(chan error, 1)
	go func() {
		var err error
		for got := 0; got < 2*milestones && err == nil; {
			if err = sock.ReceiveQueued(func(netlink.Header, []byte) error { got++; return nil }); errors.Is(err, netlink.ErrNothingQueued) {
				err = nil
				time.Sleep(40 * time.Millisecond)
			}
		}
		sock.Close()
		result <- err
	}()
	walk{milestones: milestones}.placeMilestones()()
	noError(t, <-result)
}

func TestMilestonesGiveUpOnAStuckListener(t *testing.T) {
	netns.Test(t)
	own, err := Listen(0, onlyNew)
	noError(t, err)
	defer own.Close()
	if addFlows(t, 100, somePods[0], 0, 0); listenerLags() {
		t.Error("walks wait for an agent")
	}
	foreignListener(t)
	if (walk{milestones: 300}).placeMilestones()(); listenerLags() {
		t.Error("the next walk waits again")
	}
}
