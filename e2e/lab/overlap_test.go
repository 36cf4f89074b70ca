package lab

import (
	"errors"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/e2e/await"
)

// The watch asks as often as that of the chaos test, and has the narrow window of the timing fast.
func TestAnOverlapOf20MillisecondsIsProven(t *testing.T) {
	l := Test(t, Options{Prefix: "splto", PodsPerNode: -1, GatewayArgs: []string{"--timing", "fast"}})
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	_, err := l.MakeByHand(1)
	must(err)
	watch, err := l.WatchARP(10 * time.Millisecond)
	must(err)
	await.True(t, "n1 answers ten times", func() bool { return len(watch.Utterances(vip)) >= 10 })
	if v := watch.Proven(); len(v) > 0 {
		t.Fatalf("with one holder: %v", v)
	}
	rival, err := l.Namespace(NodeName(2))
	must(err)
	_, err = l.Exec(NodeName(2), "nft", "add element arp hand held { "+vip.String()+" }") // opens the fence
	must(err)
	h, err := rival.Netlink()
	must(err)
	defer h.Close()
	link, err := h.LinkByName("eth0")
	must(err)
	addr, err := netlink.ParseAddr(vip.String() + "/32")
	must(err)
	overlaps := 0
	await.Until(t, func() error { // a stall may keep the watch from asking during an overlap
		if len(watch.Proven()) > 0 {
			return nil
		}
		overlaps++
		must(h.AddrAdd(link, addr))
		time.Sleep(20 * time.Millisecond)
		must(h.AddrDel(link, addr))
		time.Sleep(Settle)
		return errors.New("no overlap is proven")
	})
	t.Logf("proven at overlap %d", overlaps)
}
