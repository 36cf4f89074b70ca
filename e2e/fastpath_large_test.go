package e2e

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

// countLarge counts the large packets that a host's netfilter sees.
const countLarge = `table inet large {
	chain in {
		type filter hook input priority 0
		meta length > 3000 counter
	}
}`

// Between veths a large packet stays whole, and nobody makes or checks its sums. Here the links do as network cards do: they
// cut it into segments with sums, which the next host puts together again.
func TestLargePacketsThatAreCutAndPutTogether(t *testing.T) {
	t.Parallel()
	w := startFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}}, families)
	nodes := []string{"n1", "n2"}
	run := func(host, command string) string {
		t.Helper()
		said, err := w.Exec(host, "sh", "-ec", command)
		w.must(err)
		return said
	}
	run(lab.PartnerHost, "nft '"+countLarge+"'")
	for _, n := range nodes {
		run(n, "ethtool -K eth0 tx-udp_tnl-segmentation off tx-udp_tnl-csum-segmentation off gro on; nft '"+countLarge+"'")
		run(lab.Switch, "ethtool -K "+n+" tx off")
	}
	filtered := func(node string) (size int64) {
		_, after, _ := strings.Cut(run(node, "nft list table inet large"), " bytes ")
		_, err := fmt.Sscan(after, &size)
		w.must(err)
		return size
	}
	kernel, _ := os.ReadFile("/sys/kernel/btf/vmlinux")
	opens := bytes.Contains(kernel, []byte("BPF_F_ADJ_ROOM_DECAP_L4_UDP"))
	for _, f := range families {
		w.seenEventually(selected(2), f.partner, f.vip)
		stream := w.startContent(selected(2), f.partner)
		w.passesBeside(1)
		w.goesBeside(2)
		sees := func(host string, most bool) {
			w.await(func() error {
				sent, before := stream.same.Load(), filtered(host)
				stream.goesOn()
				if seen, sent := filtered(host)-before, stream.same.Load()-sent; opens && (most && seen < sent/2 || !most && seen > sent/10) {
					return fmt.Errorf("%s: netfilter on %s saw %d of %d bytes in large packets", f.name, host, seen, sent)
				}
				return nil
			})
		}
		sees(lab.PartnerHost, true) // what had kept its marks of a tunnel would be cut once more
		sees("n1", false)
		sees("n2", false)
		run("n1", "ethtool -K eth0 tx off") // now it is cut, with sums that the partner checks
		sees(lab.PartnerHost, false)
		run("n1", "ethtool -K eth0 tx on")
		stream.stop()
	}
	// TCP would make up for what is lost, with small packets.
	for _, host := range append(nodes, selected(2), lab.PartnerHost) {
		if said := run(host, "nstat -as '*CsumErrors' '*InHdrErrors' '*Truncated*' | grep -v '^#' || true"); said != "" {
			t.Errorf("%s got damaged packets: %s", host, said)
		}
	}
	for _, n := range nodes {
		ns, err := w.Namespace(n)
		w.must(err)
		if dropped := ns.Link(t, "eth0").Statistics.TxDropped; dropped > 0 {
			t.Errorf("%s could not send %d packets", n, dropped)
		}
	}
	w.noLeak()
}
