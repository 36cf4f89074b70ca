package podports

import (
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/agent/podlinks"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/debian"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
)

var addrs = []netip.Addr{netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("2001:db8::10")}

// node is the test's namespace, with a bridge.
type node struct {
	t      *testing.T
	tables *nft.TableReconciler
	*Binder
}

func newNode(t *testing.T) *node {
	netns.Test(t)
	tables, err := nft.NewTableReconciler()
	ethernet.Must(t, err)
	t.Cleanup(func() { _ = tables.Close() })
	n := &node{t: t, tables: tables, Binder: New(tables, false)}
	n.sh("ip link add cni0 up type bridge")
	return n
}

func (n *node) sh(script string) string {
	n.t.Helper()
	out, err := exec.Command("sh", "-ec", script).CombinedOutput()
	if err != nil {
		n.t.Fatalf("%s: %v: %s", script, err, out)
	}
	return string(out)
}

// addPod puts a pod with the addresses behind the port with that index.
func (n *node) addPod(port int, addrs ...netip.Addr) {
	n.t.Helper()
	pod := ethernet.Namespace(n.t, fmt.Sprint("pod", port))
	n.sh(fmt.Sprintf("ip link add veth%[1]d index %[1]d master cni0 up type veth peer name eth0 netns %s", port, pod.Name))
	for _, a := range addrs {
		n.sh(fmt.Sprintf("ip -n %s address add %s dev eth0", pod.Name, a))
	}
}

// binds demands that the pod with that UID gets the port for both addresses, or none if the port is 0.
func (n *node) binds(why, uid string, port int) {
	n.t.Helper()
	wiring, err := podlinks.New(nil, nil).Wiring(addrs)
	ethernet.Must(n.t, err)
	var pods []cluster.PlannedPod
	want := map[netip.Addr]int{}
	for _, a := range addrs {
		pods = append(pods, cluster.PlannedPod{Addr: a, Name: "pod", UID: uid})
		if port != 0 {
			want[a] = port
		}
	}
	if got := n.Update(pods, wiring); !maps.Equal(got, want) {
		n.t.Errorf("%s: the ports are %v, want %v", why, got, want)
	}
	n.Write()
	if n.Retire(); len(n.Notes("n1")) > 0 {
		n.t.Errorf("%s: %v", why, n.Notes("n1"))
	}
}

func TestAnAddressIsBoundToThePortThatGotIt(t *testing.T) {
	n := newNode(t)
	n.addPod(10, addrs[0].Next(), addrs[1].Next(), addrs[0], addrs[1])
	n.binds("a pod has added the addresses to its own", "a", 0)
	n.addPod(11, addrs...)
	n.addPod(12, addrs...)
	n.binds("an older pod had taken the addresses", "a", 12)
	n.addPod(13, addrs...)
	n.binds("a newer pod takes the addresses", "a", 12)
	n.Binder = New(n.tables, false)
	n.binds("the agent has restarted", "a", 12)
	n.binds("the addresses have a new owner, and the old port lingers", "b", 13)
	n.addPod(14, addrs...)
	n.Forget(addrs)
	n.binds("the CNI has assigned the addresses again", "b", 14)
	n.sh("for port in 11 12 13 14; do ip link del veth$port; done")
	n.binds("the pod's port is gone", "b", 14)
	n.Forget(addrs)
	n.Update(nil, podlinks.Wiring{})
	if n.Write(); !strings.Contains(n.sh("nft list ruleset"), addrs[0].String()) {
		t.Error("an address is unbound while the rules may still steer it")
	}
	n.Retire()
	if tables := n.sh("nft list tables"); tables != "" {
		t.Errorf("a node without bindings has %q", tables)
	}
}

func TestABindingFollowsAnAddressThatHasMoved(t *testing.T) {
	n := newNode(t)
	n.sh("ip address add 10.244.1.1/24 dev cni0")
	var pods []*netns.NS
	for _, port := range []int{11, 12} {
		pod := ethernet.Namespace(t, fmt.Sprint("pod", port))
		n.sh(fmt.Sprintf("ip link add veth%[1]d index %[1]d master cni0 up type veth peer name eth0 netns %[2]s; ip -n %[2]s link set eth0 up", port, pod.Name))
		pods = append(pods, pod)
	}
	configure := func(pod *netns.NS, verb string) {
		n.sh(fmt.Sprintf("ip -n %[1]s address %[2]s %[3]s/24 dev eth0; ip -n %[1]s address %[2]s %[4]s dev eth0", pod.Name, verb, addrs[0], addrs[1]))
	}
	isDropped := func(pod *netns.NS) {
		before := n.Dropped()
		await.True(t, "a frame is dropped", func() bool {
			_, _ = pod.Run("ping", "-c1", "-W0.05", "10.244.1.1")
			return n.Dropped() != before
		})
	}
	configure(pods[0], "add")
	n.binds("at first", "a", 11)
	configure(pods[1], "add")
	if isDropped(pods[1]); n.FollowMoves() {
		t.Error("a neighbour has taken the binding")
	}
	configure(pods[0], "delete")
	if isDropped(pods[1]); !n.FollowMoves() {
		t.Error("the binding stays at a port without the address")
	}
	n.binds("after the move", "a", 12)
}

func TestANewPortIsCheckedWhileThePluginAnnouncesPods(t *testing.T) {
	n := newNode(t)
	n.Binder = New(n.tables, true)
	n.sh("ip address add 10.244.1.1/24 dev cni0")
	n.addPod(11, addrs...)
	n.binds("at first", "a", 11)
	pod := ethernet.Namespace(t, "new")
	n.sh(fmt.Sprintf("ip link add veth12 master cni0 up type veth peer name eth0 netns %[1]s; ip -n %[1]s link set eth0 up; ip -n %[1]s address add %s/24 dev eth0", pod.Name, addrs[0]))
	reachesNode := func() bool {
		_, err := pod.Run("ping", "-c1", "-W0.05", "10.244.1.1")
		return err == nil
	}
	await.True(t, "the new port's frames are dropped", func() bool {
		if reachesNode() {
			t.Fatal("a new pod has used its neighbour's address")
		}
		return n.Dropped().Packets > 0
	})
	n.Stop()
	await.True(t, "a new pod can reuse the address after the agent has stopped", reachesNode)
}

// An administrator saves the ruleset, and the host loads it at the next boot, when the pods' interfaces are gone.
func TestNFTLoadsItsListingOfTheTable(t *testing.T) {
	for _, version := range []string{"1.0.6", "1.1.3"} {
		t.Run(version, func(t *testing.T) {
			program, err := debian.NFT(t.Context(), version)
			if errors.Is(err, debian.ErrNotServed) {
				t.Skip(err)
			}
			ethernet.Must(t, err)
			n := newNode(t)
			n.addPod(10, addrs...)
			n.binds("one pod", "a", 10)
			saved := t.TempDir() + "/saved"
			listing := n.sh(fmt.Sprintf("%[1]s list ruleset > %s; ip link del veth10; %[1]s flush ruleset; %[1]s -f %[2]s; cat %[2]s", program, saved))
			if !strings.Contains(listing, addrs[0].String()) {
				t.Errorf("the listing has no binding:\n%s", listing)
			}
		})
	}
}
