package dataplane

import (
	"fmt"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

// ciliumLocalRule is the priority to which Cilium moves the ip rule for local addresses.
const ciliumLocalRule = 100

// Problems reports the agent's flags that do not suit a node with Cilium or Calico, each with the value to use instead.
func (d *Plane) Problems() (problems []cluster.Problem) {
	d.mu.Lock()
	defer d.mu.Unlock()
	add := func(kind *cluster.ProblemKind, flag, format string, args ...any) {
		problems = append(problems, kind.OnField(cluster.Object{Name: "Cilium"}, flag, fmt.Sprintf(format, args...)))
	}
	t := d.cfg.Tunnel
	if d.hasCilium && t.RulePriority <= ciliumLocalRule {
		add(cluster.CiliumRuleFirst, "--rule-priority",
			"its ip rule for local addresses comes after priority %d, so callbacks do not reach the pods of this node: "+
				"give all gateways and agents 105", t.RulePriority)
	}
	if d.hasCilium && !strings.HasPrefix(t.Device, tunnel.CiliumIgnoredPrefix) {
		add(cluster.CiliumTakesTunnel, "--tunnel-device",
			"it may attach its programs to %s, which cuts selected pods off: give all gateways and agents %s0", t.Device,
			tunnel.CiliumIgnoredPrefix)
	}
	// The agent stays ready, because Calico hands the packets that it masquerades to netfilter, and its pools do so by default.
	if d.hasCalico && d.Catcher == nil {
		problems = append(problems, cluster.CalicoWithoutBPFDir.OnField(cluster.Object{Name: "Calico"}, "--bpf-dir",
			"its eBPF data plane runs without the agent's BPF programs, so selected pods are blocked without natOutgoing, "+
				"and an FQDN destination's new addresses bypass the VIP: give /sys/fs/bpf"))
	}
	// Catcher has Sallyport's BPF programs for Cilium, and is nil without --bpf-dir. The device steer.Inlet belongs to those
	// programs, so here an earlier agent has left them behind.
	if d.Catcher == nil && HasDevice(steer.Inlet) {
		add(cluster.BPFProgramsLeft, "--bpf-dir", "an earlier agent's BPF programs are still attached, "+
			"and can cut pods off from the routes' destinations: give the flag again, or reboot the node")
	}
	return problems
}
