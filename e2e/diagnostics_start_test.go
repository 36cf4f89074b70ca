package e2e

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

// A port that another process has is named with the process, and when that ends all
// is well without anybody's help. Marks and tables that others use are named, and
// stop nothing.
func TestConflictsAtTheStartAreNamed(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Nodes: 1})
	theirs := `table inet theirs {
	chain c {
		type filter hook forward priority mangle
		ip daddr 198.51.100.1 meta mark set meta mark | 0x100
	}
	chain zones {
		type filter hook prerouting priority raw
		iif "lo" ct zone set 51
	}
}`
	_, err := w.Exec("n1", "nft", theirs)
	w.must(err)
	_, err = w.Exec("n1", "ip", "rule", "add", "pref", "200", "from", "10.99.0.0/16", "lookup", "5331")
	w.must(err)
	ns, err := w.Namespace("n1")
	w.must(err)
	var taken *net.UDPConn
	w.must(ns.Do(func() error {
		taken, err = net.ListenUDP("udp4", &net.UDPAddr{Port: 4793})
		return err
	}))
	defer taken.Close()
	w.must(w.StartAll())

	want := "UDP port 4793 is in use by a process of user 0" // its name would need CAP_SYS_PTRACE
	for _, role := range []lab.Role{lab.Agent, lab.Gateway} {
		w.await(func() error {
			if s := w.status(role, 1); !strings.Contains(s.Apply.Error, want) {
				return fmt.Errorf("%s says %q, want %q", role, s.Apply.Error, want)
			}
			return nil
		})
		w.await(w.names(role, "nftables table inet theirs, chain c: --mark-mask: "))
		w.await(w.names(role, "ip rule 200: fwmark 0x0/0x0 lookup 5331: --table-base: "))
		w.logs(role, 1, "other software conflicts with Sallyport's settings")
	}
	w.await(w.names(lab.Gateway, "nftables table inet theirs, chain zones: --conntrack-zone: "))

	taken.Close()
	w.awaitReady()
	w.seenEventually(selected(1), partner, theVIP)
	w.noLeak()
}

// names is satisfied once a program's problems have one that begins so.
func (w *world) names(role lab.Role, begin string) func() error {
	return func() error {
		var s status.Status
		if s = w.status(role, 1); slices.ContainsFunc(s.Problems, func(p cluster.Problem) bool { return strings.HasPrefix(p.String(), begin) }) {
			return nil
		}
		return fmt.Errorf("%s names %v, want one that begins %q", role, s.Problems, begin)
	}
}

// Selected pods leave as their node where no agent steers them: beside a gateway, and where
// there is nothing of ours. The VIP's holder names the nodes until an agent comes.
func TestNodesWithoutAnAgentAreNamed(t *testing.T) {
	t.Parallel()
	w := newWorld(t, fourNodes)
	for _, j := range w.Options.GatewayNodes {
		_, err := w.StartGateway(j)
		w.must(err)
	}
	for _, j := range []int{1, 3} {
		_, err := w.StartAgent(j)
		w.must(err)
		w.await(w.ready(lab.Agent, j))
	}
	named := func(want string) {
		t.Helper()
		w.await(func() error {
			var found []string
			for _, p := range w.status(lab.Gateway, w.holder()).Problems {
				if p.Reason == cluster.NoAgent {
					found = append(found, p.String())
				}
			}
			if got := strings.Join(found, "\n"); (got == "") != (want == "") || !strings.Contains(got, want) {
				return fmt.Errorf("the holder says %q, want %q", got, want)
			}
			return nil
		})
	}
	named("EgressRoute payments: selected pods use the node's IP because no agent steers them: 1 on Node n2, 1 on Node n4;")
	for _, j := range []int{2, 4} {
		_, err := w.StartAgent(j)
		w.must(err)
	}
	named("")
	for j := 1; j <= 4; j++ {
		if n := w.dropped(lab.Agent, j)[steer.NoConnection].Packets; n > 0 {
			t.Errorf("the agent of n%d counts %d questions as refused", j, n)
		}
	}
}

// An agent whose folder is not there yet names it, wherever it is asked, until it is.
func TestAnAgentWithoutAViewSaysWhatItWaitsFor(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Nodes: 1, PodsPerNode: 1})
	dir := w.Manifests.Dir + "-later"
	_, err := w.StartAgent(1, "--source", "dir:"+dir)
	w.must(err)
	w.says(lab.Agent, 1, dir, "the directory cannot be read", "create it, or correct --source")
	ns, err := w.Namespace("n1")
	w.must(err)
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"status", "--http", "127.0.0.1:9872"}, "has been loaded from --source yet, and none was saved"},
		{[]string{"doctor", "--http", "127.0.0.1:9872"}, "has no cluster state yet"},
		{[]string{"trace", "pod-1-1.default", "203.0.113.5:8443", "--http", "127.0.0.1:9872"}, "no rules have been applied yet"},
	} {
		out, _ := ns.Command(binary, c.args...).CombinedOutput() // the exit status tells of the findings
		if !strings.Contains(string(out), c.want) {
			t.Errorf("%s does not say %q:\n%s", c.args[0], c.want, out)
		}
	}
	w.must(os.CopyFS(dir, os.DirFS(w.Manifests.Dir)))
	w.await(w.ready(lab.Agent, 1))
	w.content(lab.Agent, 1)
}
