package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/doctor"
)

// ailment is something wrong, and what the commands say of it, each with object and cure.
type ailment struct {
	name          string
	fault, repair func(w *tracer) error
	// status are words of one Problem, which the programs at the nodes have.
	status []string
	at     map[lab.Role]int
	// notes are words of one note that the agent of sickNode has beside its Problems.
	notes []string
	// finding of the doctor, with words of what it found.
	finding doctor.Finding
	// step is the first that trace finds wrong on the way of a pod of sickNode, with words of what it found.
	step, found string
	// cut tells that the pod reaches nobody meanwhile.
	cut bool
	// suffers lets a route have problems by it.
	suffers bool
	// anyway has it looked for though not all is well: that a host claimed the VIP is told for a minute.
	anyway bool
}

// The gateway holds the VIP; the other node has the pod that asks.
const wellNode, sickNode = 1, 2

// sh is a command on a host of the lab.
func sh(host, command string) func(w *tracer) error {
	return func(w *tracer) error {
		_, err := w.Exec(host, "sh", "-c", command)
		return err
	}
}

// kicked has every program bring its view to the kernel again after a change.
func kicked(change func(w *tracer) error) func(w *tracer) error {
	return func(w *tracer) error {
		err := change(w)
		w.must(w.Manifests.WriteNamespace("elsewhere", map[string]string{"kick": fmt.Sprint(time.Now().UnixNano())}, nil))
		return err
	}
}

// roomForConnections has the sick node's agent read another nf_conntrack_max, "" for the kernel's, which is the whole
// machine's and not to be changed: the file is covered where only that program sees it.
func roomForConnections(most string) func(w *tracer) error {
	const file = "/proc/sys/net/netfilter/nf_conntrack_max"
	return func(w *tracer) error {
		agent, err := w.Program(lab.Agent, sickNode)
		if err != nil {
			return err
		}
		command := "umount " + file
		if most != "" {
			cover := filepath.Join(w.t.TempDir(), "max")
			w.must(os.WriteFile(cover, []byte(most), 0o644))
			command += "; mount --bind " + cover + " " + file
		}
		out, err := exec.Command("nsenter", "-m", "-n", "-t", strconv.Itoa(agent.Pid), "sh", "-c", command).CombinedOutput()
		if err != nil {
			return fmt.Errorf("%s: %w: %s", command, err, out)
		}
		return nil
	}
}

// namesTheFirewall reports whether the program's status does.
func (w *tracer) namesTheFirewall(role lab.Role, j int) error {
	if s := w.status(role, j); !slices.ContainsFunc(append(s.Problems, s.Notes...), func(p cluster.Problem) bool { return p.Object == doctor.HostFirewall }) {
		return fmt.Errorf("status has %v", s.Problems)
	}
	return nil
}

// walled has a firewall on the program's node drop all that comes to the hook and matches, until the program's status says
// so: what drops some may be a NetworkPolicy, so it takes a while in which nothing gets through.
func walled(role lab.Role, j int, hook, match string) func(w *tracer) error {
	return func(w *tracer) error {
		err := sh(lab.NodeName(j), fmt.Sprintf("nft 'table ip theirs; flush table ip theirs; table ip theirs { chain %s { type filter hook %[1]s priority 0; %s drop; }; }'", hook, match))(w)
		w.await(func() error {
			w.awaitSilent(selected(sickNode), lab.PublicAddr)
			return w.namesTheFirewall(role, j)
		})
		return err
	}
}

func problem(severity doctor.Severity, object, words string) doctor.Finding {
	return doctor.Finding{Check: "problems", Severity: severity, Object: cluster.ObjectOf(object), Found: words}
}

func notApplied(program string) doctor.Finding {
	return doctor.Finding{Check: "applied", Severity: doctor.Error, Object: cluster.Object{Name: program}, Found: "the rules could not be applied"}
}

var ownNode = map[lab.Role]int{lab.Gateway: wellNode, lab.Agent: wellNode}

func writeGatewaysNode(addr string) func(w *tracer) error {
	return func(w *tracer) error {
		return w.Manifests.WriteNode(lab.NodeName(wellNode), lab.PodCIDR(wellNode), []netip.Addr{netip.MustParseAddr(addr)})
	}
}

var disk hangingDisk

var ailments = []ailment{
	{
		name:  "no forwarding from the underlay",
		fault: sh("n2", "sysctl -w net.ipv4.conf.eth0.forwarding=0"), repair: sh("n2", "sysctl -w net.ipv4.conf.eth0.forwarding=1"),
		finding: problem(doctor.Error, "sysctl net.ipv4.conf.eth0.forwarding", "is 0, so packets that arrive on this interface are not forwarded: set it to 1"),
	},
	{
		name: "a smaller MTU on the way",
		fault: func(w *tracer) error {
			err := sh(lab.Switch, "ip link set n2 mtu 1400")(w)
			w.until(nil, func(r doctor.Report) bool { return r.Errors() }) // status has what was probed last, up to a minute ago
			return err
		},
		repair: func(w *tracer) error {
			err := sh(lab.Switch, "ip link set n2 mtu 1500")(w)
			w.until(nil, func(r doctor.Report) bool { return !r.Errors() })
			return err
		},
		status: []string{"way to 192.0.2.10", "the path MTU is too small: packets of 1400 bytes pass, but the tunnel needs 1500", "lower the MTU"}, at: map[lab.Role]int{lab.Agent: sickNode},
		finding: doctor.Finding{Check: "mtu", Severity: doctor.Error, Object: cluster.ObjectOf("way to 192.0.2.10"),
			Found: "the path MTU is too small: packets of 1400 bytes pass, but the tunnel needs 1500"},
	},
	{
		name: "another user of the mark",
		fault: sh("n2", "nft 'add table ip foreign; add chain ip foreign pre { type filter hook prerouting priority 0; }; "+
			"flush chain ip foreign pre; add rule ip foreign pre meta mark set mark or 0x100'"),
		repair:  sh("n2", "nft delete table ip foreign"),
		finding: problem(doctor.Warning, "nftables table ip foreign, chain pre", "fwmark bits 0x100"),
		suffers: true, // the agent's answers to the gateway go astray
	},
	{
		name:  "a full connection-tracking table",
		fault: roomForConnections("1"), repair: roomForConnections(""),
		status: []string{"connection tracking", "is full", "of 1", "raise net.netfilter.nf_conntrack_max"}, at: map[lab.Role]int{lab.Agent: sickNode},
		finding: doctor.Finding{Check: "conntrack", Severity: doctor.Error, Object: cluster.ObjectOf("connection tracking"), Found: "is full"},
		step:    "tunnel", found: "connection tracking is full",
	},
	{
		name:  "marks on the kernel's own answers",
		fault: sh("n2", "sysctl -w net.ipv4.fwmark_reflect=1"), repair: sh("n2", "sysctl -w net.ipv4.fwmark_reflect=0"),
		status: []string{"sysctl net.ipv4.fwmark_reflect", "fragmentation needed", "set it to 0"}, at: map[lab.Role]int{lab.Agent: sickNode},
		finding: doctor.Finding{Check: "mark", Severity: doctor.Error, Object: cluster.ObjectOf("sysctl net.ipv4.fwmark_reflect"), Found: "fragmentation needed"},
		step:    "tunnel", found: "sysctl net.ipv4.fwmark_reflect is 1",
	},
	{
		name:  "a gateway that answers no ARP",
		fault: sh("n1", "sysctl -w net.ipv4.conf.eth0.arp_ignore=8"), repair: sh("n1", "sysctl -w net.ipv4.conf.eth0.arp_ignore=0"),
		finding: doctor.Finding{Check: "arp", Severity: doctor.Error, Object: cluster.ObjectOf("sysctl net.ipv4.conf.eth0.arp_ignore"), Found: "is 8"},
		step:    "gateway's tunnel", found: "sysctl net.ipv4.conf.eth0.arp_ignore is 8",
	},
	{
		name:  "a firewall that lets nothing through",
		fault: walled(lab.Agent, sickNode, "forward", "ip daddr 203.0.113.9"), repair: sh("n2", "nft delete table ip theirs"),
		notes:   []string{doctor.HostFirewall.Name, "dropped", "chain forward", "accept forwarded traffic"},
		finding: doctor.Finding{Check: "firewall", Severity: doctor.Warning, Object: doctor.HostFirewall, Found: "chain forward"},
		step:    "tunnel", found: "the host's firewall dropped", cut: true,
	},
	{
		name:  "a firewall that lets no packet of the tunnel leave the node",
		fault: walled(lab.Agent, sickNode, "output", "udp dport 4793"), repair: sh("n2", "nft delete table ip theirs"),
		status: []string{doctor.HostFirewall.Name, "tunnel packets", "chain output", "accept UDP port 4793 there"}, at: map[lab.Role]int{lab.Agent: sickNode},
		finding: doctor.Finding{Check: "firewall", Severity: doctor.Error, Object: doctor.HostFirewall, Found: "chain output"},
		step:    "tunnel", found: "the host's firewall dropped", cut: true,
	},
	{
		name:  "a firewall that lets no reply leave the gateway",
		fault: walled(lab.Gateway, wellNode, "output", "udp dport 4793"), repair: sh("n1", "nft delete table ip theirs"),
		status: []string{doctor.HostFirewall.Name, "tunnel packets", "chain output", "accept UDP port 4793 there"}, at: map[lab.Role]int{lab.Gateway: wellNode},
		finding: doctor.Finding{Check: "firewall", Severity: doctor.Error, Object: doctor.HostFirewall, Found: "chain output"},
		step:    "gateway's tunnel", found: "the host's firewall dropped", cut: true,
	},
	{
		name: "a network that drops the tunnel", // and lets pings pass
		fault: func(w *tracer) error {
			err := sh("n1", "nft 'table netdev theirs; flush table netdev theirs; table netdev theirs { chain in { type filter hook ingress device eth0 priority 0; udp dport 4793 drop; }; }'")(w)
			w.awaitSilent(selected(sickNode), lab.PublicAddr)
			return err
		},
		repair:  sh("n1", "nft delete table netdev theirs"),
		notes:   []string{"way to 192.0.2.10", "none succeeded"},
		finding: doctor.Finding{Check: "mtu", Severity: doctor.Warning, Object: cluster.ObjectOf("way to 192.0.2.10"), Found: "none succeeded"},
		step:    "connections", found: "went into the tunnel to 192.0.2.10, and none came out of it", cut: true,
	},
	{
		name: "a network that drops the tunnel's replies, of a pod that tries often",
		fault: func(w *tracer) error {
			err := sh("n2", "nft 'table netdev theirs; flush table netdev theirs; table netdev theirs { chain in { type filter hook ingress device eth0 priority 0; udp dport 4793 drop; }; }'")(w)
			for range 30 {
				_, _ = w.SeenAs(selected(sickNode), lab.PublicAddr, 20*time.Millisecond)
			}
			return err
		},
		repair: sh("n2", "nft delete table netdev theirs"),
		step:   "connections", found: "replies went into the tunnel to 192.0.2.2, and none came out of it", cut: true,
	},
	{
		name:  "another tunnel on our port",
		fault: sh("n2", "ip link add theirs type vxlan id 7 dstport 4793 dev eth0"), repair: sh("n2", "ip link del theirs"),
		finding: problem(doctor.Warning, "interface theirs", "--tunnel-port"),
	},
	{
		name:    "the VIP is a Service's, too",
		fault:   withRival(sh("n1", "ip link add kube-ipvs0 type bridge; ip addr add 192.0.2.10/32 dev kube-ipvs0")),
		repair:  sh("n1", "ip link del kube-ipvs0"),
		finding: doctor.Finding{Check: "kube-proxy", Severity: doctor.Error, Object: cluster.ObjectOf("interface kube-ipvs0"), Found: "kube-proxy has 192.0.2.10 as an address of a Service"},
	},
	{
		name:   "kube-proxy in its mode ipvs",
		fault:  sh("n2", "ip link add kube-ipvs0 type bridge; ip addr add 10.96.0.1/32 dev kube-ipvs0"),
		repair: sh("n2", "ip link del kube-ipvs0"),
		notes:  []string{"interface kube-ipvs0", "connections to a partner through a Service cannot be steered, and are dropped", "nftables or iptables"},
		finding: doctor.Finding{Check: "kube-proxy", Severity: doctor.Warning, Object: cluster.ObjectOf("interface kube-ipvs0"),
			Found: "connections to a partner through a Service cannot be steered, and are dropped"},
	},
	{
		name: "a protocol without ports that nobody answers", // as the second pod's that speaks it with a partner
		fault: func(w *tracer) error {
			w.sendRaw(selected(sickNode), ipv4(unix.IPPROTO_ESP, w.addrOf(selected(sickNode)), netip.MustParseAddr("198.51.100.77"), make([]byte, 16)))
			return w.Manifests.WriteRoute("every-port", "\nvip: 192.0.2.10\nnamespaceSelector: {}\npodSelector: {}\ndestinations: [{cidr: 198.51.100.77/32}]\n")
		},
		repair: func(w *tracer) error {
			_, err := w.Exec("n2", "conntrack", "-D", "-p", "esp")
			return errors.Join(err, w.Manifests.Remove("EgressRoute", "", "every-port"))
		},
		notes:   []string{"Pod address 10.244.2.10", "sends ESP to 198.51.100.77"},
		finding: doctor.Finding{Check: "conntrack", Severity: doctor.Warning, Object: cluster.ObjectOf("Pod address 10.244.2.10"), Found: "sends ESP to 198.51.100.77 through a VIP, and gets no reply"},
	},
	{
		name:   "an audited route without accounting",
		fault:  func(w *tracer) error { return w.Manifests.WriteRoute("payments", traceable+"audit: true\n") },
		repair: sh("n1", "sysctl -w net.netfilter.nf_conntrack_acct=1"),
		finding: doctor.Finding{Check: "accounting", Severity: doctor.Warning, Object: cluster.ObjectOf("sysctl net.netfilter.nf_conntrack_acct"),
			Found: "is 0, so the audit records of payments have no packet and byte counts"},
	},
	{
		name:  "the audit log's disk hangs",
		fault: disk.fault, repair: disk.repair,
		status: []string{"audit log", "a write has been blocked for", "check the disk"}, at: map[lab.Role]int{lab.Gateway: wellNode},
	},
	{
		name:  "another's ip rule goes first",
		fault: sh("n2", "ip rule add priority 50 lookup main"), repair: sh("n2", "ip rule del priority 50"),
		status: []string{"interface sally0", "for VIP 192.0.2.10: routing table 254 sends it to eth0", "--rule-priority"}, at: map[lab.Role]int{lab.Agent: sickNode},
		finding: problem(doctor.Error, "interface sally0", "does not receive the traffic of selected pods for VIP 192.0.2.10"),
		step:    "route", found: "by table 254 to device eth0", cut: true,
	},
	{
		name:    "the agent cannot apply",
		fault:   kicked(sh("n2", "ip route replace default dev lo table 5308 proto static")),
		repair:  kicked(sh("n2", "ip route del default dev lo table 5308")),
		finding: notApplied("agent"),
		step:    "agent", found: "the latest rules could not be applied: route 0.0.0.0/0 in table 5308", cut: true,
	},
	{
		name:    "the holder cannot apply",
		fault:   kicked(sh("n1", "ip route replace 10.244.2.10 dev lo table 5331 proto static")),
		repair:  kicked(sh("n1", "ip route del 10.244.2.10 dev lo table 5331")),
		finding: notApplied("gateway"),
		step:    "gateway", found: "the latest rules could not be applied: route 10.244.2.10/32 in table 5331", cut: true,
	},
	{
		name: "no way to one of a route's destinations",
		fault: func(w *tracer) error {
			return errors.Join(sh("n1", "ip route replace unreachable 198.51.100.9/32")(w), w.Manifests.WriteRoute("payments", traceable+"- cidr: 198.51.100.9/32\n"))
		},
		repair: func(w *tracer) error {
			w.well(selected(sickNode), "203.0.113.9:8443") // the other destination
			return errors.Join(sh("n1", "ip route del unreachable 198.51.100.9/32")(w), w.Manifests.WriteRoute("payments", traceable))
		},
		finding: problem(doctor.Error, "VIP 192.0.2.10", "has no route to 198.51.100.9/32"),
	},
	{
		name:  "no way out",
		fault: sh("n1", "ip route add unreachable 203.0.113.9/32"), repair: sh("n1", "ip route del unreachable 203.0.113.9/32"),
		step: "way out", found: "203.0.113.9", cut: true,
	},
	{
		name:  "a gateway's Node has another address", // replies are refused everywhere, as by a node they are not
		fault: writeGatewaysNode("192.0.2.91"), repair: writeGatewaysNode("192.0.2.1"),
		status: []string{"Node n1", "status.addresses", "192.0.2.1", "--node-ip", "add it as InternalIP", "of this "}, at: ownNode,
		finding: problem(doctor.Error, "Node n1", "192.0.2.1"),
		step:    "reply", found: "Node n1", cut: true,
	},
	{
		name:  "a gateway has no Node",
		fault: func(w *tracer) error { return w.Manifests.Remove("Node", "", "n1") }, repair: writeGatewaysNode("192.0.2.1"),
		status: []string{"Node n1", "192.0.2.1", "add the Node", "--node-name", "of this "}, at: ownNode,
		finding: problem(doctor.Error, "Node n1", "192.0.2.1"),
		step:    "reply", found: "Node n1", cut: true,
	},
	{
		name:  "another host claims the VIP",
		fault: func(w *tracer) error { return w.Announce(sickNode, theVIP) }, repair: func(*tracer) error { return nil },
		finding: problem(doctor.Error, "VIP 192.0.2.10", lab.NodeMAC(sickNode).String()),
		step:    "address", found: "on eth0 claims it as well",
	},
	{
		name:  "a VIP that was left on a node", // by keepalived or netplan: that node's pods are cut off
		fault: withRival(sh("n2", "ip addr add 192.0.2.10/24 dev eth0")), repair: sh("n2", "ip addr del 192.0.2.10/24 dev eth0"),
		status: []string{"interface eth0", "192.0.2.10", "ip addr del 192.0.2.10/24 dev eth0"}, at: map[lab.Role]int{lab.Agent: sickNode},
		finding: problem(doctor.Error, "interface eth0", "has the VIP"),
		step:    "tunnel", found: "interface eth0 has the VIP", cut: true,
		anyway: true,
	},
}

// TestWhatIsWrongIsNamed by status, doctor and trace, and by none of them before and after.
func TestWhatIsWrongIsNamed(t *testing.T) {
	t.Parallel()
	parts := make([][]ailment, 3) // each in a lab of its own, for together they take longest of all
	for i, a := range ailments {
		parts[i%len(parts)] = append(parts[i%len(parts)], a)
	}
	// Parallel subtests would begin after all other tests, and end long after them.
	var all sync.WaitGroup
	for i, some := range parts {
		all.Go(func() { t.Run(fmt.Sprintf("part %d", i+1), func(t *testing.T) { wrongIsNamed(t, some) }) })
	}
	all.Wait()
}

// suffers gives a problem of a route, if a gateway or the sick node's agent has one.
func (w *tracer) suffers() error {
	for _, p := range slices.Concat(w.status(lab.Gateway, wellNode).Problems, w.status(lab.Agent, sickNode).Problems) {
		if p.Object.Kind == cluster.KindRoute {
			return fmt.Errorf("the route suffers: %s", p)
		}
	}
	return nil
}

// withRival declares that a fault gives the VIP to a second node.
func withRival(fault func(*tracer) error) func(*tracer) error {
	return func(w *tracer) error {
		w.ExpectRivals()
		return fault(w)
	}
}

func wrongIsNamed(t *testing.T, ailments []ailment) {
	whole := newTracer(t, lab.Options{GatewayArgs: []string{"--audit-log", filepath.Join(t.TempDir(), "audit.jsonl")}})
	pod, to := selected(sickNode), "203.0.113.9:8443"
	for _, a := range ailments {
		t.Run(a.name, func(t *testing.T) {
			w := &tracer{world: &world{Lab: whole.Lab, t: t}, http: whole.http}
			named := func(r doctor.Report) bool { return found(r, a.finding) }
			if !a.anyway {
				w.until(nil, func(r doctor.Report) bool { return !named(r) && !r.Errors() && len(r.Silent) == 0 })
				w.well(pod, to)
			}
			w.await(w.suffers) // until the fault before is forgotten
			fault := func() error { return a.fault(w) }
			w.must(fault())
			for role, j := range a.at {
				w.says(role, j, a.status...)
			}
			if a.finding.Check != "" {
				w.until(fault, named)
			}
			if len(a.notes) > 0 {
				w.await(func() error { return noted(w.status(lab.Agent, sickNode).Notes, a.notes) })
			}
			if a.finding.Severity == doctor.Error && a.finding.Check != "mtu" { // which takes pings
				w.await(w.admitsProblems)
			}
			if a.step != "" {
				w.names(pod, to, a.step, a.found, fault)
			}
			if a.cut {
				w.awaitSilent(pod, lab.PublicAddr)
			}
			if err := w.suffers(); err != nil && !a.suffers {
				t.Error(err)
			}
			w.must(a.repair(w))
			for role, j := range a.at {
				w.content(role, j)
			}
			if a.cut { // of connections from before, trace would go on to tell for minutes
				for _, host := range []string{"n1", "n2"} {
					w.must(sh(host, "conntrack -D -s 10.244.2.10 || true")(w))
				}
			}
		})
	}
	whole.noLeak()
}

// noted is whether one of the notes has all the words.
func noted(notes []cluster.Problem, words []string) error {
	for _, n := range notes {
		if text := n.String(); !slices.ContainsFunc(words, func(word string) bool { return !strings.Contains(text, word) }) {
			return nil
		}
	}
	return fmt.Errorf("no note has %q: %v", words, notes)
}

// admitsProblems is satisfied once the status of one of the two programs, as people read it, says that something is wrong.
func (w *tracer) admitsProblems() error {
	ns, err := w.Namespace(lab.NodeName(wellNode))
	if err != nil {
		return err
	}
	var said []byte
	for _, at := range []string{w.NodeIP(wellNode).String() + ":9871", w.NodeIP(sickNode).String() + ":9872"} {
		if said, err = ns.Command(binary, "status", "--http-token-file", w.TokenFile(), "--http", at).Output(); err != nil || !bytes.Contains(said, []byte("\nNo problems of ")) {
			return err
		}
	}
	return fmt.Errorf("both say that there are no problems: %s", said)
}

// found tells whether the doctor has such a finding, whose text has the words.
func found(r doctor.Report, want doctor.Finding) bool {
	return slices.ContainsFunc(r.Findings, func(f doctor.Finding) bool {
		return f.Check == want.Check && f.Severity == want.Severity && f.Object == want.Object && strings.Contains(f.Found, want.Found) &&
			(f.Cure != "" || f.Check == "problems") // whose words have it
	})
}
