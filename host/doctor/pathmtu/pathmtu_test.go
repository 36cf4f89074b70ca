package pathmtu

import (
	"fmt"
	"net/netip"
	"os"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
)

// Of two hosts one takes packets of 1400 bytes at most, and says nothing of larger ones.
func TestTheLargestThatComesBackInBothFamilies(t *testing.T) {
	t.Parallel()
	if os.Getuid() != 0 {
		t.Skip("makes network namespaces: run it as root")
	}
	var hosts []*netns.NS
	for _, name := range []string{"a", "b"} {
		ns, err := netns.New(fmt.Sprintf("spp-%d-%s", os.Getpid(), name))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { ns.Close() })
		hosts = append(hosts, ns)
	}
	script := fmt.Sprintf(`set -e
ip link add eth0 type veth peer name eth0 netns %[2]s
for n in 1 2; do
  ns=%[1]s; mtu=1500; [ $n = 1 ] || { ns=%[2]s; mtu=1400; }
  ip -n $ns link set eth0 mtu $mtu up
  ip -n $ns addr add 192.0.2.$n/24 dev eth0
  ip -n $ns addr add 2001:db8::$n/64 dev eth0 nodad
done`, hosts[0].Name, hosts[1].Name)
	if out, err := hosts[0].Run("sh", "-c", script); err != nil {
		t.Fatal(err, out)
	}
	for _, to := range []string{"192.0.2.2", "2001:db8::2"} {
		var got int
		err := hosts[0].Do(func() (err error) {
			got, err = Largest(t.Context(), netip.MustParseAddr(to), 1600, 1500, 1400, 1280)
			return err
		})
		if err != nil || got != 1400 {
			t.Errorf("%s: %d, %v, want 1400", to, got, err)
		}
	}
}

func TestLostPingsAreNoNarrowPath(t *testing.T) {
	t.Parallel()
	if os.Getuid() != 0 {
		t.Skip("makes network namespaces: run it as root")
	}
	ns, err := netns.New(fmt.Sprintf("spp-%d-outage", os.Getpid()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { ns.Close() })
	const dropFirst = "table ip outage { chain in { type filter hook input priority 0; icmp type echo-request ip length 1500 numgen inc mod 100 < 12 drop; }; }"
	if out, err := ns.Run("sh", "-ec", "ip link set lo up; nft '"+dropFirst+"'"); err != nil {
		t.Fatal(err, out)
	}
	var got int
	err = ns.Do(func() (err error) {
		got, err = Largest(t.Context(), netip.MustParseAddr("127.0.0.1"), 1500, 1450)
		return err
	})
	if err != nil || got != 1500 {
		t.Errorf("the largest size is %d (%v), want 1500", got, err)
	}
}
