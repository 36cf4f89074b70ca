//go:build vm

package e2e

import (
	"net/netip"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/internal/sysctl"
)

// The limit of the conntrack table belongs to the whole machine, so only a virtual one can have a small one.
func TestVMASoleTenantLeavesRoomInEachTable(t *testing.T) {
	const size, worker = 3000, 4
	w := prepareFor(t, lab.Options{Nodes: 4, GatewayNodes: []int{1, 2, 3}, GatewayArgs: unhurried}, families[:1])
	before, err := sysctl.Int("net/netfilter/nf_conntrack_max")
	w.must(err)
	limit := func(n int) {
		w.must(os.WriteFile("/proc/sys/net/netfilter/nf_conntrack_max", []byte(strconv.Itoa(n)), 0))
	}
	limit(size)
	w.must(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 1 << 16, Max: 1 << 16})) // the partner's sockets are in this process
	defer limit(before)
	for j := 1; j <= 3; j++ {
		w.sh(lab.NodeName(j), "sysctl -qw net.netfilter.nf_conntrack_udp_timeout=900 net.netfilter.nf_conntrack_udp_timeout_stream=900")
	}
	w.begin()
	w.seenEventually(selected(worker), partner, theVIP)
	count := func(j int) int {
		out, err := w.Exec(lab.NodeName(j), "cat", "/proc/sys/net/netfilter/nf_conntrack_count")
		w.must(err)
		n, err := strconv.Atoi(strings.TrimSpace(out))
		w.must(err)
		return n
	}
	holder := w.holder()
	busy := others(w.Options.GatewayNodes, holder)[0]
	// The kernel evicts no entry of an established connection.
	leak := func(host string, to netip.Addr, most int) (opened int) {
		w.in(host, func() error {
			for ; opened < most; opened++ {
				c, err := openFlow("tcp", 0, tcpTo(to), 5*time.Second)
				if err != nil {
					break
				}
				abandon(c)
			}
			return nil
		})
		return opened
	}
	leak(lab.NodeName(busy), lab.PublicAddr, size/2) // that node's own work
	opened := 0
	await.True(t, "the tenant is rejected", func() bool {
		w.sh(lab.NodeName(worker), "conntrack -F")
		more := leak(selected(worker), partner, size/6)
		opened += more
		return more == 0 && opened > size/2
	})
	for j := 1; j <= 3; j++ {
		t.Logf("n%d has %d of %d entries", j, count(j), size)
		if n := leak(lab.NodeName(j), lab.PublicAddr, 50); n < 50 {
			t.Errorf("n%d can open only %d connections of its own", j, n)
		}
	}
	w.says(lab.Gateway, busy, "90% full")
}
