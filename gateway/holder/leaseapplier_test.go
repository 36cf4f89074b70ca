package holder

import (
	"context"
	"log/slog"
	"net/netip"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	handle "github.com/vishvananda/netns"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/internal/boottime"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/announce"
	"github.com/sallyport/sallyport/vip/fence"
	"github.com/sallyport/sallyport/vip/layer2"
)

func sh(t *testing.T, command string) string {
	t.Helper()
	out, err := exec.Command("sh", "-c", command).CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v: %s", command, err, out)
	}
	return string(out)
}

// keep runs a lease applier on a host of its own, with a real fence and real addresses.
func keep(t *testing.T, options ...func(*leaseApplier)) (*leaseApplier, *fence.Fence, vip.VIP, context.CancelFunc) {
	netns.Test(t)
	sh(t, "ip link add eth0 type veth peer name far; ip link set eth0 up; ip link set far up; ip addr add 192.0.2.1/24 dev eth0; ip addr add 10.0.0.1/24 dev far")
	here, err := handle.Get() // a claim opens a socket in the lease applier's goroutine
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = here.Close() })
	h, err := layer2.OpenAt(here)
	if err != nil {
		t.Fatal(err)
	}
	f, err := fence.New(h)
	if err != nil {
		t.Fatal(err)
	}
	v, err := vip.Parse("192.0.2.10@eth0,via=10.0.0.10@far")
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Install(t.Context(), v.Addrs(), time.Minute); err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	say := announce.New(h, f, log)
	k := newLeaseApplier(f, say, boottime.Now, log)
	for _, set := range options {
		set(k)
	}
	t.Cleanup(func() { // after the lease applier has ended
		say.Close()
		f.Stop()
		h.Close()
	})
	return k, f, v, serve(t, k)
}

func has(t *testing.T, addr netip.Addr) bool {
	t.Helper()
	return strings.Contains(sh(t, "ip -o addr"), " "+addr.String()+"/32 ")
}

func TestALeaseIsHeldUntilItIsGivenBack(t *testing.T) {
	k, f, v, _ := keep(t)
	k.lease(v, boottime.Now()+30*time.Second)
	await.True(t, "both addresses are on their interfaces", func() bool { return has(t, v.Addr) && has(t, v.Via) })
	held, err := f.Held()
	if err != nil || held[v.Addr] == 0 || held[v.Via] == 0 {
		t.Fatalf("held %v, %v: the fence is not open for both", held, err)
	}
	if held[v.Addr] > 30*time.Second {
		t.Errorf("the fence is open for %v, longer than the lease", held[v.Addr])
	}
	k.lease(v, 0)
	if held, err := f.Held(); err != nil || len(held) != 0 {
		t.Errorf("held %v, %v after it was given back", held, err)
	}
	await.True(t, "the addresses are gone", func() bool { return !has(t, v.Addr) && !has(t, v.Via) })
}

// watched notices a renewal while nothing is leased.
type watched struct {
	fenceOpener
	givenBack, reopened atomic.Bool
}

func (w *watched) RenewUntil(addrs []netip.Addr, until time.Duration) error {
	if w.givenBack.Load() {
		w.reopened.Store(true)
	}
	return w.fenceOpener.RenewUntil(addrs, until)
}

// What is given back is silent at once and stays so, whatever is under way: the others
// are told right after. The release of the last round may still close meanwhile.
func TestGivenBackIsSilentAtOnce(t *testing.T) {
	w := &watched{}
	k, f, v, _ := keep(t, func(k *leaseApplier) { w.fenceOpener, k.fence = k.fence, w })
	for i := range 500 {
		w.givenBack.Store(false)
		for range i % 4 {
			k.lease(v, boottime.Now()+30*time.Second)
		}
		k.lease(v, 0)
		w.givenBack.Store(true)
		if held, err := f.Held(); err != nil || len(held) != 0 {
			t.Fatalf("round %d: held %v, %v after it was given back", i, held, err)
		}
		await.True(t, "the lease applier has looked", func() bool { return len(k.wake) == 0 })
		if w.reopened.Load() {
			t.Fatalf("round %d: a renewal opened the fence again", i)
		}
	}
}

func TestALeaseThatIsOverIsNotHeld(t *testing.T) {
	k, f, v, _ := keep(t)
	k.lease(v, boottime.Now()-time.Millisecond)
	k.lease(v, boottime.Now()-time.Millisecond)
	await.True(t, "the lease applier has looked", func() bool { return len(k.wake) == 0 })
	if held, err := f.Held(); err != nil || len(held) != 0 || has(t, v.Addr) {
		t.Errorf("held %v, %v, address there: %v", held, err, has(t, v.Addr))
	}
}

func TestTheEndOfTheProgramReleases(t *testing.T) {
	k, f, v, cancel := keep(t)
	k.lease(v, boottime.Now()+30*time.Second)
	await.True(t, "the address is there", func() bool { return has(t, v.Addr) })
	cancel()
	await.True(t, "the address is gone", func() bool { return !has(t, v.Addr) })
	await.True(t, "the fence is closed", func() bool { held, err := f.Held(); return err == nil && len(held) == 0 })
}

// Addresses that somebody takes off are put back, again and again; not one that is off on purpose.
func TestAnAddressThatIsTakenOffIsPutBack(t *testing.T) {
	k, _, v, _ := keep(t)
	here, err := handle.Get()
	if err != nil {
		t.Fatal(err)
	}
	defer here.Close()
	h, err := layer2.OpenAt(here)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	looks := make(chan int, 64)
	go func() {
		done <- h.WatchRemovals(ctx, v.Addrs(), k.log, func(present []netip.Addr) {
			k.reclaimMissing(present)
			looks <- len(present)
		})
	}()
	await.From(t, looks)
	k.lease(v, boottime.Now()+30*time.Second)
	both := func() bool { return has(t, v.Addr) && has(t, v.Via) }
	await.True(t, "both addresses are on their interfaces", both)
	for _, command := range []string{"ip addr del 192.0.2.10/32 dev " + layer2.HeldDevice, "ip addr flush dev " + layer2.HeldDevice, "ip link del " + layer2.HeldDevice} {
		sh(t, command)
		await.True(t, "both are back after "+command, both)
	}
	await.True(t, "it is withdrawn", func() bool { return k.withdraw(v) == nil })
	for await.From(t, looks) > 0 { // until none is there
	}
	k.mu.Lock()
	again := k.states[v.Addr.String()].mustReclaim
	k.mu.Unlock()
	if again || has(t, v.Addr) || has(t, v.Via) {
		t.Error("what was withdrawn is put back")
	}
	k.restore(v)
	await.True(t, "both are restored", both)
	stop()
	if err := await.From(t, done); err != nil {
		t.Error(err)
	}
}

// Whoever takes an address off whenever it comes fills no log.
func TestAFightForAnAddressIsToldNowAndThen(t *testing.T) {
	p, told := &vipState{}, 0
	const begun = time.Hour
	for now := begun; now < begun+time.Minute; now += 100 * time.Millisecond {
		if p.shouldWarn(now) {
			told++
		}
	}
	if told != 6 {
		t.Errorf("told %d times in a minute, want every 10 s", told)
	}
}

// released counts how often a VIP is taken off.
type released struct {
	claimer
	times atomic.Int64
}

func (r *released) Release(v vip.VIP) error {
	r.times.Add(1)
	return r.claimer.Release(v)
}

func (k *leaseApplier) holds(v vip.VIP) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.states[v.Addr.String()].claimed
}

// Who hands over has a VIP's addresses off before the lease ends: while its successor takes it there is
// nothing more to do here. They are back with the next lease.
func TestWhatIsWithdrawnIsNotTakenOffAgain(t *testing.T) {
	r := &released{}
	k, _, v, _ := keep(t, func(k *leaseApplier) { r.claimer, k.claimer = k.claimer, r })
	for range 3 {
		k.lease(v, boottime.Now()+30*time.Second)
		await.True(t, "the address is there", func() bool { return has(t, v.Addr) })
		r.times.Store(0)
		await.True(t, "it is withdrawn", func() bool { return k.withdraw(v) == nil })
		k.lease(v, 0)
		await.True(t, "nothing is held", func() bool { return !k.holds(v) })
		if n := r.times.Load(); n != 1 {
			t.Fatalf("it was taken off %d times", n)
		}
	}
}

// A gateway may be told to end while it hands over: its address is off already, and the fence is to close
// with it, not with the lease.
func TestTheEndOfWhatIsWithdrawnClosesTheFence(t *testing.T) {
	k, f, v, stop := keep(t)
	k.lease(v, boottime.Now()+time.Minute)
	await.True(t, "the address is there", func() bool { return has(t, v.Addr) })
	await.True(t, "it is withdrawn", func() bool { return k.withdraw(v) == nil })
	stop()
	await.True(t, "nothing is held", func() bool { return !k.holds(v) })
	if held, err := f.Held(); err != nil || len(held) > 0 {
		t.Errorf("the fence is open for %v, %v", held, err)
	}
}

// A holder that resumes after a pause can be elected again before its lease applier has seen the lease end.
func TestALeaseAfterAGapClaimsAgain(t *testing.T) {
	var paused atomic.Int64
	k, _, v, _ := keep(t, func(k *leaseApplier) {
		k.now = func() time.Duration { return boottime.Now() + time.Duration(paused.Load()) }
	})
	settled := func() bool {
		k.mu.Lock()
		defer k.mu.Unlock()
		return k.states[v.Addr.String()].settled(k.now())
	}
	k.lease(v, k.now()+20*time.Second)
	await.True(t, "the VIP is claimed", settled)
	sh(t, "ip addr flush dev "+layer2.HeldDevice) // as the agent does while the fence is closed
	paused.Store(int64(25 * time.Second))
	k.reclaimMissing(nil)
	k.lease(v, k.now()+20*time.Second)
	await.True(t, "the lease applier has nothing more to do", settled)
	if !has(t, v.Addr) || !has(t, v.Via) {
		t.Error("the VIP is held without its addresses")
	}
}
