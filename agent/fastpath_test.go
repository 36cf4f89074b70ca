package agent

import (
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/host/fastpath"
	"github.com/sallyport/sallyport/host/fastpath/tcx"
)

// The interfaces are looked at when something of the node's changed, and now and then, but
// not for each view. A queueing discipline at a pod's interface is what a look finds.
func TestTheFastPathLooksWhenSomethingChanged(t *testing.T) {
	netns.Test(t)
	run := func(commands string) {
		t.Helper()
		if out, err := exec.Command("sh", "-ec", commands).CombinedOutput(); err != nil {
			t.Fatalf("%v: %s", err, out)
		}
	}
	tunnelUp := "ip link add sally0 type vxlan external gpe dstport 4793; ip link set sally0 mtu 1464 up"
	run("ip link add pod type veth peer name far; ip link set pod up; ip link set far up; " + tunnelUp)
	pod, err := net.InterfaceByName("pod")
	if err != nil {
		t.Fatal(err)
	}
	attached := func() bool {
		t.Helper()
		found, err := link.QueryPrograms(link.QueryOptions{Target: pod.Index, Attach: ebpf.AttachTCXIngress})
		if err != nil {
			t.Fatal(err)
		}
		return len(found.Programs) > 0
	}
	f := newFastPath(Config{FastPath: fastpath.On, NodeName: "n1", NodeIP: netip.MustParseAddr("192.0.2.1"), Tunnel: tunnel.DefaultConfig()}, slog.New(slog.DiscardHandler))
	defer f.loop.Detach()
	f.loop.WatchEvery = 0
	first := tcx.State{PodInterfaces: map[netip.Addr]int{netip.MustParseAddr("10.9.0.2"): pod.Index}, Remotes: []netip.Addr{netip.MustParseAddr("192.0.2.10")}}
	more := first
	more.PodInterfaces = maps.Clone(first.PodInterfaces)
	more.PodInterfaces[netip.MustParseAddr("10.9.0.3")] = pod.Index
	for _, c := range []struct {
		what  string
		state tcx.State
		after time.Duration
		do    string
		looks bool
	}{
		{"the same view", first, 0, "", false},
		{"a view more", first, relistEvery - 1, "", false},
		{"another pod", more, 0, "", true},
		{"another VIP", tcx.State{PodInterfaces: first.PodInterfaces}, 0, "", true},
		{"a look is due", first, relistEvery, "", true},
		{"a new device", first, 0, "ip link del sally0; " + tunnelUp, true},
	} {
		begin := time.Now()
		f.applyState(first, begin)
		if !f.loop.Works() || !attached() {
			t.Fatalf("%s: the path is not at the pod", c.what)
		}
		run("tc qdisc add dev pod root pfifo; " + c.do)
		f.applyState(c.state, begin.Add(c.after))
		if looked := !attached(); looked != c.looks || !f.loop.Works() {
			t.Errorf("%s: looked %t, want %t; works %t", c.what, looked, c.looks, f.loop.Works())
		}
		run("tc qdisc del dev pod root")
		f.listedAt = time.Time{}
	}
}

func TestTheFirstSelectedPodDoesNotWaitForThePrograms(t *testing.T) {
	f := &fastPath{noSelectedPods: true}
	var ran []int
	began, loaded := make(chan struct{}), make(chan struct{})
	f.update(true, func() {
		close(began)
		<-loaded
		f.noSelectedPods, ran = false, append(ran, 1)
	})
	await.From(t, began)
	for n := 2; n <= 3; n++ {
		f.update(true, func() { ran = append(ran, n) })
	}
	close(loaded)
	f.loader.Wait()
	f.update(true, func() { ran = append(ran, 4) })
	if want := []int{1, 3, 4}; !slices.Equal(ran, want) {
		t.Errorf("the updates %v ran, want %v", ran, want)
	}
}
