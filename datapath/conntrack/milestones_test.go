package conntrack

import (
	"net/netip"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/netns"
)

var (
	somePods = []netip.Addr{
		netip.MustParseAddr("10.244.1.1"), netip.MustParseAddr("10.244.1.2"), netip.MustParseAddr("2001:db8::1"), netip.MustParseAddr("2001:db8::2"),
	}
	quietHost    = tableUsage{ownEntries: 50, all: 500, free: 260_000}
	busyHost     = tableUsage{ownEntries: 250_000, all: 250_000, free: 12_000}
	busySidecars = tableUsage{ownEntries: 50, all: 250_000, free: 260_000}
)

func (c tableUsage) get() tableUsage { return c }

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// addFlows creates n unanswered UDP flows, which a full table may evict.
func addFlows(t *testing.T, n int, from netip.Addr, zone uint16, mark uint32) (all []Entry) {
	t.Helper()
	for i := range n {
		o := Tuple{Src: from, Dst: from.Next(), Protocol: unix.IPPROTO_UDP, SrcPort: uint16(1000 + i), DstPort: uint16(1 + mark)}
		all = append(all, Entry{Original: o, Reply: o.Inverse(), Zone: zone, Mark: mark, Timeout: time.Hour})
	}
	w, err := NewWriter()
	noError(t, err)
	defer w.Close()
	noError(t, w.Add(all))
	return all
}

func TestWalksGetMilestonesOnlyWhereNeeded(t *testing.T) {
	for what, c := range map[string]struct {
		tableUsage
		Filter
		want int // walks with milestones
	}{
		"a quiet host":            {quietHost, Filter{Zone: 51}, 0},
		"an unknown size":         {tableUsage{}, Filter{Zone: 51}, 0},
		"a full table":            {tableUsage{ownEntries: 262_000, all: 262_000, free: 144}, Filter{Zone: 51}, 0},
		"enough own entries":      {tableUsage{ownEntries: 2000, all: 250_000, free: 260_000}, Filter{Zone: 51}, 0},
		"no filter":               {busyHost, Filter{}, 0},
		"a zone":                  {busyHost, Filter{Zone: 51}, 1},
		"two dual-stack pods":     {busyHost, Filter{Sources: somePods}, 3},
		"walks that save nothing": {tableUsage{ownEntries: 20_000, all: 250_000, free: 240_000}, Filter{Sources: somePods}, 0},
		"sidecars":                {busySidecars, Filter{}, 1},
		"real time":               {tableUsage{free: 260_000, realTime: true}, Filter{}, 1},
	} {
		got := 0
		for _, w := range c.walks(c.Filter) {
			if w.milestones > 0 {
				got++
			} else if w != (walk{dense: w.dense}) {
				t.Errorf("%s: the kernel filters without milestones", what)
			}
		}
		if got != c.want {
			t.Errorf("%s: %d walks have milestones, want %d", what, got, c.want)
		}
	}
}

func TestWalksFindTheSameAndLeaveNoTrace(t *testing.T) {
	netns.Test(t)
	for _, pod := range somePods {
		addFlows(t, 1, pod, 0, 0)
		addFlows(t, 2, pod, 51, 0)
		addFlows(t, 4, pod, 51, 0x100)
	}
	events, err := Listen(51, Everything) // as replication and the audit log do
	noError(t, err)
	defer events.Close()
	for want, f := range map[int]Filter{
		28: {}, 24: {Zone: 51}, 12: {Mark: Mark{Mask: 0xf00}}, 7: {Sources: somePods[3:]},
		8: {Zone: 51, Mark: Mark{0x100, 0xf00}, Sources: []netip.Addr{somePods[2], somePods[0], somePods[2]}}, 21: {Sources: somePods[:3]},
	} {
		for _, host := range []tableUsage{quietHost, busyHost, busySidecars} {
			got := 0
			noError(t, f.each(host.get, func(*Entry) { got++ }))
			if got != want {
				t.Errorf("%+v on %+v: %d entries, want %d", f, host, got, want)
			}
		}
	}
	if left := milestonesInTable(t); len(left) > 0 {
		t.Errorf("%d milestones are left", len(left))
	}
	if _, err := events.read(); err != nil || len(events.batch) > 0 {
		t.Errorf("a listener gets %d events: %v", len(events.batch), err)
	}
}

func milestonesInTable(t *testing.T) (all []Entry) {
	t.Helper()
	sock, err := openSocket()
	noError(t, err)
	defer sock.Close()
	noError(t, sock.Ask(walk{}.request(), func(m []byte) error {
		e, err := parse(m)
		if e.Original.icmp() {
			all = append(all, e)
		}
		return err
	}))
	return all
}

// The test deletes the entries when it gets the first one. A kernel that has walked the table in one go still returns all.
func TestWalksAreSplit(t *testing.T) {
	netns.Test(t)
	w, err := NewWriter()
	noError(t, err)
	defer w.Close()
	for _, pod := range somePods[1:3] {
		for host, n := range map[tableUsage]int{quietHost: smallBuffer / 40, busyHost: 15, busySidecars: 15} {
			entries := addFlows(t, n, pod, 51, 0x100)
			got := 0
			noError(t, Filter{Zone: 51, Mark: Mark{0x100, 0xf00}, Sources: []netip.Addr{pod}}.each(host.get, func(*Entry) {
				if got++; got == 1 {
					noError(t, w.Delete(entries))
				}
			}))
			if got == 0 || got == n {
				t.Errorf("%s on %+v: the kernel has read %d of %d entries in one go", pod, host, got, n)
			}
		}
	}
}

func TestWalksOfAKilledProcessLeaveNothingThatLasts(t *testing.T) {
	netns.Test(t)
	defer walk{zone: 51, milestones: 100}.placeMilestones()()
	left := milestonesInTable(t)
	if len(left) != 100 || slices.ContainsFunc(left, func(e Entry) bool { return e.Timeout > 30*time.Second || e.Status&Assured != 0 }) {
		t.Errorf("want 100 milestones that expire soon, and that a full table may evict: %+v", left)
	}
	if seen, err := Dump(Mark{}, func(*Entry) bool { return true }); err != nil || len(seen) > 0 {
		t.Errorf("the next process sees %d entries: %v", len(seen), err)
	}
}

func TestWalksEvictNothingFromAFullTable(t *testing.T) {
	if os.Getenv("SALLYPORT_OWN_KERNEL") == "" {
		t.Skip("changes a limit of the whole machine: make test-all AREA=kernels")
	}
	noError(t, loadModule())
	noError(t, exec.Command("sysctl", "-w", "net.netfilter.nf_conntrack_max="+strconv.Itoa(manyEntries)).Run())
	netns.Test(t)
	addFlows(t, manyEntries, somePods[0], 51, 0)
	for range 2 {
		if seen, err := (Filter{Zone: 51}).Dump(func(*Entry) bool { return true }); err != nil || len(seen) != manyEntries {
			t.Errorf("%d of %d entries are left: %v", len(seen), manyEntries, err)
		}
	}
	netns.Test(t)
	if c := readTableUsage(); c.ownEntries != 0 || c.all < manyEntries {
		t.Errorf("another namespace sees the table as %+v", c)
	}
}
