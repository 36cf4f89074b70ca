package e2e

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
)

func TestPreflightNamesWhatWouldNotWork(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Nodes: 2, PodsPerNode: 1})
	shell := func(host, script string) {
		t.Helper()
		_, err := w.Exec(host, "sh", "-ec", script)
		w.must(err)
	}
	n1, err := w.Namespace("n1")
	w.must(err)
	preflight := func(wantStatus int, flags string, want ...string) {
		t.Helper()
		cmd := n1.Command(binary, append([]string{"doctor", "--preflight"}, strings.Fields(flags)...)...)
		out, err := cmd.CombinedOutput()
		if _, exited := err.(*exec.ExitError); err != nil && !exited { //nolint:errorlint // not wrapped
			t.Fatal(err)
		}
		for _, text := range want {
			if !strings.Contains(string(out), text) || cmd.ProcessState.ExitCode() != wantStatus {
				t.Errorf("%s: want status %d and %q, got %d:\n%s", flags, wantStatus, text, cmd.ProcessState.ExitCode(), out)
			}
		}
	}
	six := lab.Twin(lab.OutsideAddr(2)).String()

	before, err := w.HostState("n1")
	w.must(err)
	preflight(0, "--vip 192.0.2.10", "0 findings; nothing keeps")
	after, err := w.HostState("n1")
	w.must(err)
	if diff := before.Diff(after); diff != "" {
		t.Errorf("the check changed the host:\n%s", diff)
	}

	preflight(1, "--vip 192.0.2.1 --vip 192.0.2.2 --vip "+six+" --vip 192.0.2.254 --vip 198.51.100.1 --vip 192.0.2.11@eth7",
		"has 192.0.2.1 as this host's own address", lab.NodeMAC(2).String()+" answers for 192.0.2.2 on eth0", "answers for "+six,
		"192.0.2.254 is this host's router", "198.51.100.1 is not in the subnet of any interface", "eth7")
	preflight(1, "--vip 192.0.2.10 --gossip-port 7965", "TCP port 7965 is also that of --gossip-port")
	preflight(0, "--vip 198.51.100.1,routed --vip 198.51.100.2@eth0,cloud", "0 findings")
	preflight(1, "--vip 192.0.2.10,routed --vip 198.51.100.2,anchor=10.99.0.0/24 --segment-port 4793", "leave routed out", "10.99.0.0/24", "UDP port 4793 is also that of")
	preflight(2, "--vip 192.0.2", "192.0.2")

	shell("n1", `ip link set eth0 mtu 1270; sysctl -w net.ipv4.ip_forward=0 net.ipv4.conf.eth0.arp_ignore=8 net.ipv4.fwmark_reflect=1
		ip link add theirs up type vxlan id 7 dstport 4793; ip rule add priority 95 lookup 77; ip link add spare type veth
		iptables-nft -t mangle -A PREROUTING -j MARK --set-xmark 0xf00/0xf00`)
	preflight(1, "--vip 192.0.2.10 --vip 192.0.2.11@spare", "has an MTU of 1270", "ip_forward: is 0", "does not answer ARP requests for 192.0.2.10", "fwmark_reflect: is 1",
		"UDP port 4793 is in use", "has the priority of Sallyport's ip rules", "write fwmark bits 0xf00", "spare: is down", "not ready for Sallyport")
	shell("n1", "sysctl -w net.ipv4.ip_forward=1 net.ipv4.fwmark_reflect=0")
	preflight(0, "--tunnel-port 4794 --rule-priority 105 --mark-mask 0x1f", "0 findings")
}
