//go:build vm

package e2e

import (
	"fmt"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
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
	w.must(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Cur: 1 << 14, Max: 1 << 14})) // the partner's sockets are in this process
	limit(size)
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
				t.Cleanup(func() { c.Close() }) // an open socket also keeps its port from the next connection
			}
			return nil
		})
		return opened
	}
	w.in(lab.NodeName(busy), func() (err error) { // that node's own work
		for port := uint16(1); port <= size/2 && err == nil; port++ {
			own := conntrack.Tuple{Protocol: syscall.IPPROTO_TCP, Src: w.NodeIP(busy), SrcPort: port, Dst: lab.PublicAddr, DstPort: 1}
			err = conntrack.Insert(conntrack.Entry{
				Original: own, Reply: own.Inverse(), Timeout: time.Hour, Status: conntrack.SeenReply | conntrack.Assured, TCPState: conntrack.TCPEstablished,
			})
		}
		return err
	})
	opened := 0
	await.True(t, "the tenant is rejected", func() bool {
		more := leak(selected(worker), partner, size/60)
		time.Sleep(time.Second / 2) // a burst can fill the table between two counts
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
	limit(4 * size)
	w.await(func() error {
		if has, all := count(busy), count(holder)+size/2; has < all-size/10 {
			return fmt.Errorf("with room again, n%d has %d entries of about %d", busy, has, all)
		}
		return nil
	})
	w.content(lab.Gateway, busy)
}
