package cilium

import (
	"os"
	"testing"

	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/netns"
)

// udev applies sysctl.d to every new device, and "sysctl --system" to all of them.
func TestTheSysctlsOfTheInletsAreRestored(t *testing.T) {
	netns.Test(t)
	_, err := ensureInlets("/pins")
	must(t, err)
	for _, c := range []struct{ sysctl, foreign, want string }{
		{steer.Inlet + "/rp_filter", "1", "2\n"},
		{steer.ResponseInlet + "/rp_filter", "1", "2\n"},
		{steer.ResponseInlet + "/accept_local", "0", "1\n"},
	} {
		file := "/proc/sys/net/ipv4/conf/" + c.sysctl
		must(t, os.WriteFile(file, []byte(c.foreign), 0))
		_, err := ensureInlets("/pins")
		must(t, err)
		if got, err := os.ReadFile(file); string(got) != c.want {
			t.Errorf("%s is %q, want %q: %v", c.sysctl, got, c.want, err)
		}
	}
}
