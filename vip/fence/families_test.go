package fence

import (
	"errors"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"time"
	"unsafe"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/layer2"
)

var six = netip.MustParseAddr("2001:db8:2::10")

func TestTheFenceOfOneFamilyIsRepairedWithoutTheOther(t *testing.T) {
	a := stations(t, addr, "a")["a"]
	ethernet.Must(t, a.fence.Install(t.Context(), []netip.Addr{addr, six}, time.Minute))
	for lost, other := range map[netip.Addr]netip.Addr{addr: six, six: addr} {
		ethernet.Must(t, a.fence.Renew([]netip.Addr{addr, six}, time.Minute))
		a.Sh(t, "nft delete table "+layer2.FamilyOf(lost).NFT.String()+" sally_fence")
		if err := a.fence.Renew([]netip.Addr{lost}, time.Minute); !errors.Is(err, ErrNoRuleMatched) {
			t.Errorf("%s has no fence: %v", lost, err)
		}
		intact := func() string {
			return a.Sh(t, "nft --handle list table "+layer2.FamilyOf(other).NFT.String()+" sally_fence | head -1")
		}
		before := intact()
		ethernet.Must(t, a.fence.Repair(t.Context()))
		if intact() != before {
			t.Errorf("the intact table of %s was replaced", other)
		}
		held, err := a.fence.Held()
		if err != nil || held[lost] == 0 || held[other] == 0 {
			t.Errorf("when that of %s was mended, open for %v, %v", lost, held, err)
		}
		ethernet.Must(t, a.fence.Renew([]netip.Addr{lost}, time.Minute))
	}
}

// A process that is stopped between looking at its lease and sending announces when it goes on.
func TestTheFenceStopsALateNeighbourAdvertisement(t *testing.T) {
	a := stations(t, six, "a")["a"]
	a.install(t)
	interfaceAddrs, err := a.InterfaceAddrs(vip.VIP{Addr: six, Interface: "eth0"})
	ethernet.Must(t, err)
	ethernet.Must(t, a.Add(interfaceAddrs[0]))
	late := func() error { return a.Announce(interfaceAddrs[0], func() bool { return true }) }
	if err := late(); !errors.Is(err, unix.EPERM) {
		t.Errorf("announced behind a closed fence (%v)", err)
	}
	ethernet.Must(t, a.fence.Renew([]netip.Addr{six}, time.Minute))
	ethernet.Must(t, late())
	ethernet.Must(t, a.fence.Close([]netip.Addr{six}))
	if err := late(); !errors.Is(err, unix.EPERM) {
		t.Errorf("announced when it was closed again (%v)", err)
	}
}

func TestAHostWithoutIPv6OnLoIsToldTheCure(t *testing.T) {
	a := stations(t, six, "a")["a"]
	a.install(t)
	a.Sh(t, "sysctl -qw net.ipv6.conf.lo.disable_ipv6=1")
	if err := a.fence.Renew([]netip.Addr{six}, time.Minute); err == nil || !strings.Contains(err.Error(), "net.ipv6.conf.lo.disable_ipv6") {
		t.Errorf("renewed: %v", err)
	}
}

func TestWithoutAnIPv6VIPNothingIsMadeForIPv6(t *testing.T) {
	a := stations(t, addr, "a")["a"]
	ethernet.Must(t, a.fence.Install(t.Context(), []netip.Addr{addr, six}, time.Minute))
	if !strings.Contains(a.Sh(t, "nft list tables"), "ip6") {
		t.Fatal("there is no table to be removed")
	}
	next := a.open(t) // a gateway with other VIPs
	ethernet.Must(t, next.fence.Install(t.Context(), only, time.Minute))
	if tables := a.Sh(t, "nft list tables"); strings.Contains(tables, "ip6") || len(next.fence.renewalSockets) != 1 {
		t.Errorf("there are %d sockets and the tables\n%s", len(next.fence.renewalSockets), tables)
	}
}

// A kernel with ipv6.disable=1 refuses sockets of that family.
func TestAKernelWithoutIPv6FencesIPv4(t *testing.T) {
	a := stations(t, addr, "a")["a"]
	over := make(chan struct{})
	go func() {
		defer close(over)
		runtime.LockOSThread() // never unlocked: the thread ends, and what it may not do
		ethernet.Must(t, errors.Join(netns.Set(a.Handle), refuseIPv6()))
		h, err := layer2.Open()
		ethernet.Must(t, err)
		defer h.Close()
		f, err := New(h)
		ethernet.Must(t, err)
		defer f.Stop()
		ethernet.Must(t, f.Install(t.Context(), []netip.Addr{addr, six}, time.Minute))
		ethernet.Must(t, f.Renew(only, time.Minute))
		if err := f.Renew([]netip.Addr{six}, time.Minute); !errors.Is(err, layer2.ErrNoIPv6) {
			t.Errorf("the IPv6 VIP: %v", err)
		}
		if err := f.Install(t.Context(), []netip.Addr{six}, time.Minute); !errors.Is(err, layer2.ErrNoIPv6) {
			t.Errorf("with IPv6 VIPs only: %v", err)
		}
	}()
	await.From(t, over)
}

// refuseIPv6 is for this thread and what it starts.
func refuseIPv6() error {
	const number, family = 0, 16 // in struct seccomp_data; on big-endian machines the family is 4 further on
	program := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: number},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.SYS_SOCKET, Jf: 3},
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, K: family},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.AF_INET6, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EAFNOSUPPORT)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	all := unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]}
	return unix.Prctl(unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&all)), 0, 0)
}
