//go:build vm

package e2e

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// The tests TestVMNetwork… give the nodes the networks that users have. These need modules that test machines often lack.

// survives checks full-size packets, a handover and a failover.
func (tr *tour) survives() {
	tr.t.Helper()
	tr.step("transfers", (*tour).transfers)
	tr.step("handover", (*tour).handsOver)
	tr.step("failover", (*tour).failsOver)
}

// usesFastPath waits until the connections of a pod on another node than the holder's bypass netfilter at both ends.
func (tr *tour) usesFastPath() {
	if !kernelAtLeast(tr.t, 6, 6) {
		return
	}
	holder := tr.holder()
	j := tr.Others(holder)[0]
	s, err := tr.StartStream(selected(j), partner, pace/4)
	tr.must(err)
	tr.goesBeside(j)
	tr.passesBeside(holder)
	s.Stop()
}

// eachNode calls f for each node, with its name.
func (w *world) eachNode(f func(j int, node string)) {
	for j := 1; j <= w.Options.Nodes; j++ {
		f(j, lab.NodeName(j))
	}
}

// bond replaces node j's eth0 by an active-backup bond. The bond's ports lead to the switch's ports nJ and nJ-b.
func (w *world) bond(j int, name, options string) {
	w.t.Helper()
	node := lab.NodeName(j)
	w.run(lab.Switch, "ip link add %s-b master outside up type veth peer name port1 address %s netns %s", node, lab.SpareMAC(j), w.FullName(node))
	w.run(node, `ip -batch - <<END
		address flush dev eth0
		link set eth0 down
		link set eth0 name port0
		link add %[1]s type bond mode active-backup miimon 100 %[2]s
		link set port0 master %[1]s
		link set port1 master %[1]s
		link set %[1]s up`+"\nEND", name, options)
}

// address gives node j's new eth0 the addresses and routes of the old one.
func (w *world) address(j int) {
	w.t.Helper()
	router := netip.MustParseAddr("192.0.2.254")
	lines := fmt.Sprintf("address add %s/24 dev eth0\naddress add %s/120 dev eth0 nodad\nroute add default via %s\nroute add ::/0 via %s\n",
		lab.OutsideAddr(j), lab.Twin(lab.OutsideAddr(j)), router, lab.Twin(router))
	for _, k := range w.Others(j) {
		lines += fmt.Sprintf("route add %s via %s\nroute add %s via %s\n", lab.PodCIDR(k), lab.OutsideAddr(k), lab.TwinRange(lab.PodCIDR(k)), lab.Twin(lab.OutsideAddr(k)))
	}
	w.run(lab.NodeName(j), "ip -batch - <<END\n%sEND", lines)
}

// losesPort takes the carrier from the active port of the holder's bond until the bond has failed over. It reports
// whether the VIP has moved.
func (tr *tour) losesPort(bond string) (moved bool) {
	tr.t.Helper()
	tr.allFollow()
	holder := tr.holder()
	node := lab.NodeName(holder)
	active := func() string { // the switch's port
		if strings.Contains(tr.run(node, "ip -d link show %s", bond), "active_slave port0") {
			return node
		}
		return node + "-b"
	}
	port, struck := active(), time.Now()
	tr.run(lab.Switch, "ip link set %s down", port)
	tr.await(func() error {
		if active() == port {
			return errors.New("the bond has not failed over")
		}
		return nil
	})
	tr.continues()
	now := tr.holder()
	var stall time.Duration
	for _, s := range tr.streams {
		stall = max(stall, s.Since(struck.Add(-emulatedPace)).LongestGap().Length())
	}
	tr.t.Logf("the VIP was on n%d and is on n%d; the longest gap between replies was %v", holder, now, stall.Round(time.Millisecond))
	tr.run(lab.Switch, "ip link set %s up", port)
	tr.await(func() error {
		if strings.Contains(tr.run(node, "ip -d link show master %s", bond), "mii_status DOWN") {
			return errors.New("a port of the bond is down")
		}
		return nil
	})
	return now != holder
}

// With miimon 100 a bond takes up to 100 ms to notice a dead port, which is as long as the default lease. The VIP
// therefore moves in some cases. No connection is lost either way.
func TestVMNetworkBond(t *testing.T) {
	w := prepareFor(t, lab.Options{GatewayArgs: hurried}, families)
	w.eachNode(func(j int, _ string) { w.bond(j, "eth0", ""); w.address(j) })
	tr := beginTour(w, families)
	tr.step("fast path", (*tour).usesFastPath)
	tr.step("a port fails", func(tr *tour) {
		const failures = 10
		moves := 0
		for range failures {
			if tr.losesPort("eth0") {
				moves++
			}
		}
		tr.t.Logf("%d of %d failures moved the VIP", moves, failures)
	})
	tr.step("a port fails for longer than the lease", func(tr *tour) {
		tr.eachNode(func(_ int, node string) { tr.run(node, "ip link set eth0 type bond downdelay 300") })
		if !tr.losesPort("eth0") {
			tr.t.Error("the VIP has not moved")
		}
	})
	tr.survives()
}

// With fail_over_mac, the interface's MAC address changes with the active port.
func TestVMNetworkVLANOnABond(t *testing.T) {
	w := prepareFor(t, lab.Options{}, families)
	w.eachNode(func(j int, node string) {
		w.bond(j, "bond0", "fail_over_mac active")
		w.run(node, "ip link add eth0 link bond0 up type vlan id 7")
		w.address(j)
		w.run(lab.Switch, `for p in %[1]s %[1]s-b; do ip link set $p nomaster; ip link add $p.7 link $p master outside up type vlan id 7; done`, node)
	})
	tr := beginTour(w, families)
	tr.step("fast path", (*tour).usesFastPath)
	tr.step("a port fails", func(tr *tour) {
		if tr.losesPort("bond0") {
			tr.t.Error("the VIP has moved, although the lease is ten times miimon")
		}
	})
	tr.survives()
}

// The partner's network is in a VRF, and the nodes reach each other on eth1.
func TestVMNetworkVRF(t *testing.T) {
	w := prepareFor(t, lab.Options{TwoNetworks: true}, families[:1])
	w.Options.NextHop = netip.MustParseAddr("192.0.2.254")
	w.eachNode(func(_ int, node string) {
		w.run(node, `ip -batch - <<END
			link add outside up type vrf table 10
			link set eth0 master outside
			route replace default via %s table 10
			route replace default via 10.0.0.254`+"\nEND", w.Options.NextHop)
	})
	beginTour(w, families[:1]).survives()
}

// podsReachEachOther checks that the CNI's own traffic passes, through the device.
func (tr *tour) podsReachEachOther(device string) {
	tr.t.Helper()
	to := tr.addrOf(unselected(2))
	if route := tr.run("n1", "ip route get %s", to); !strings.Contains(route, "dev "+device) {
		tr.t.Errorf("the route to another node's pod is %s", route)
	}
	tr.pings(selected(1), to)
}

// Pods reach each other through IPIP, as with Calico, and the reverse-path filter is strict, as on RHEL.
func TestVMNetworkIPIP(t *testing.T) {
	w := prepareFor(t, lab.Options{RPFilter: 1}, families[:1])
	w.eachNode(func(j int, node string) {
		w.run(node, "modprobe ipip; ip link set tunl0 mtu 1480 up; ip address add 10.244.%d.254/32 dev tunl0", j)
		for _, k := range w.Others(j) {
			w.run(node, "ip route replace %s via %s dev tunl0 onlink", lab.PodCIDR(k), lab.OutsideAddr(k))
		}
	})
	tr := beginTour(w, families[:1])
	tr.podsReachEachOther("tunl0")
	tr.survives()
}

// The nodes are set up as by kube-proxy in IPVS mode with strictARP.
func TestVMNetworkIPVS(t *testing.T) {
	w := prepareFor(t, lab.Options{}, families[:1])
	toPod, toPublic := netip.MustParseAddr("10.96.0.20"), netip.MustParseAddr("10.96.0.21")
	_, err := w.Serve(unselected(3))
	w.must(err)
	w.eachNode(func(_ int, node string) {
		w.run(node, "ip link add kube-ipvs0 type dummy")
		for service, endpoint := range map[netip.Addr]netip.Addr{toPod: w.addrOf(unselected(3)), toPublic: lab.PublicAddr} {
			w.run(node, "ip address add %[1]s/32 dev kube-ipvs0; ipvsadm -A -t %[1]s:%[3]d -s rr; ipvsadm -a -t %[1]s:%[3]d -r %[2]s -m", service, endpoint, lab.TCPPort)
		}
		w.run(node, "sysctl -qw net.ipv4.vs.conntrack=1 net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2")
	})
	tr := beginTour(w, families[:1])
	tr.survives()
	tr.step("Services beside a route to everywhere", func(tr *tour) {
		tr.must(tr.Manifests.WriteRoute("payments", strings.Replace(payments, partner.String()+"/32", "0.0.0.0/0", 1)))
		tr.seenEventually(selected(1), lab.PublicAddr, theVIP, tr.NodeIP(1))
		tr.sees(selected(1), toPod, tr.addrOf(selected(1)))
		if as, err := tr.SeenAs(selected(1), toPublic, time.Second); err == nil {
			tr.t.Errorf("the pod has reached the partner through IPVS as %s", as)
		}
	})
}

// Pods reach each other through WireGuard, with Calico's ip rule. The tunnel does not go through WireGuard.
func TestVMNetworkWireGuard(t *testing.T) {
	w := prepareFor(t, lab.Options{}, families[:1])
	keys := t.TempDir()
	w.eachNode(func(j int, node string) { w.run(node, "umask 077; wg genkey >%s/%d", keys, j) })
	w.eachNode(func(j int, node string) {
		w.run(node, `ip link add wireguard.cali mtu 1420 up type wireguard
			wg set wireguard.cali listen-port 51820 fwmark 0x100000 private-key %[1]s/%[2]d
			ip address add 10.244.%[2]d.253/32 dev wireguard.cali
			ip rule add priority 99 not fwmark 0x100000/0x100000 lookup 1
			sysctl -qw net.ipv4.conf.all.src_valid_mark=1`, keys, j)
		for _, k := range w.Others(j) {
			w.run(node, `wg set wireguard.cali peer "$(wg pubkey <%[1]s/%[2]d)" endpoint %[3]s:51820 allowed-ips %[4]s
				ip route add %[4]s dev wireguard.cali table 1`, keys, k, lab.OutsideAddr(k), lab.PodCIDR(k))
		}
	})
	tr := beginTour(w, families[:1])
	tr.podsReachEachOther("wireguard.cali")
	tr.step("steered traffic is not encrypted", (*tour).isReadableAtTheSwitch)
	if !tr.notesWireGuard(tr.Others(tr.holder())[0]) {
		t.Error("doctor has no note about the CNI's WireGuard")
	}
	tr.survives()
}

// isReadableAtTheSwitch checks the limit that docs/reference/security.md states.
func (tr *tour) isReadableAtTheSwitch() {
	const text = "a pod's text\n"
	j, file := tr.Others(tr.holder())[0], filepath.Join(tr.t.TempDir(), "switch.pcap")
	capture, err := tr.Capture(lab.Switch, lab.NodeName(j), file)
	tr.must(err)
	c, err := tr.Dial(selected(j), netip.AddrPortFrom(partner, lab.TCPPort), 0)
	tr.must(err)
	defer c.Close()
	_, err = c.Write([]byte(text))
	tr.must(err)
	for r, line := bufio.NewReader(c), ""; line != text; {
		line, err = r.ReadString('\n')
		tr.must(err)
	}
	_, err = capture.Stop()
	tr.must(err)
	frames, err := os.ReadFile(file)
	tr.must(err)
	if n := bytes.Count(frames, []byte(text)); n < 2 {
		tr.t.Errorf("the switch saw the text %d times, want once in each direction", n)
	}
}

// The gossip is delayed, reordered, lost and duplicated.
func TestVMNetworkNetem(t *testing.T) {
	w := prepareFor(t, lab.Options{GatewayArgs: []string{"--timing", "wan"}}, families[:1])
	w.eachNode(func(_ int, node string) {
		w.run(node, `tc -batch - <<END
			qdisc add dev eth0 root handle 1: prio bands 2 priomap 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0 0
			qdisc add dev eth0 parent 1:2 netem delay 100ms 50ms loss 10%% duplicate 5%%
			filter add dev eth0 parent 1: protocol ip u32 match ip dport %d 0xffff flowid 1:2`+"\nEND", w.Options.GossipPort)
	})
	tr := beginTour(w, families[:1])
	tr.survives()
	if !regexp.MustCompile(`(?s)netem.*\(dropped [1-9]`).MatchString(w.run("n1", "tc -s qdisc show dev eth0 parent 1:2") + w.run("n2", "tc -s qdisc show dev eth0 parent 1:2")) {
		t.Error("netem has dropped nothing")
	}
}
