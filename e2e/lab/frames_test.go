package lab

import (
	"errors"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/netns"
)

func TestAFrameHasTheTimeOfItsArrival(t *testing.T) {
	netns.Test(t)
	frames, err := openFrames(netns.Own(), "lo", unix.ETH_P_IP)
	if err != nil {
		t.Fatal(err)
	}
	defer frames.Close()
	await.Until(t, func() error { // the kernel turns timestamps on in the background
		began := time.Now()
		_, err := netns.Own().Run("sh", "-c", "ip link set lo up && ping -c 1 127.0.0.1")
		answered := time.Now()
		if err := errors.Join(err, frames.SetReadDeadline(answered)); err != nil {
			return err
		}
		var last time.Time
		readFrames(frames, func(at time.Time, _ []byte) { last = at })
		if last.Before(began) || last.After(answered) {
			return errors.New("the reply's time is not within the ping")
		}
		return nil
	})
}
