// Package hosttest has helpers for the tests and benchmarks of the code that runs on a host.
package hosttest

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/netns"
)

// Views is a source that delivers the views sent on the channel.
type Views chan cluster.Snapshot

// Run delivers views until the channel is closed.
func (v Views) Run(_ context.Context, deliver func(cluster.Snapshot)) error {
	for s := range v {
		deliver(s)
	}
	return nil
}

// Host returns a network namespace whose eth0 has addr and whose name begins with prefix. The namespace is removed when
// the test ends. Without root, the test is skipped.
func Host(tb testing.TB, prefix string, addr netip.Prefix) *netns.NS {
	tb.Helper()
	if os.Geteuid() != 0 {
		tb.Skip("needs root for a network namespace")
	}
	ns, err := netns.New(fmt.Sprintf("%s-%d-0-bench", prefix, os.Getpid()))
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := ns.Close(); err != nil {
			tb.Error(err)
		}
	})
	if err := ns.Do(func() error {
		out, err := exec.Command("sh", "-ec", `ip link set lo up; ip link add eth0 type veth peer name peer0
ip link set eth0 up; ip link set peer0 up; ip addr add `+addr.String()+` dev eth0`).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}); err != nil {
		tb.Fatal(err)
	}
	return ns
}
