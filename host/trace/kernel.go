package trace

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/escape"
)

// This file has the steps of `sallyport trace` that compare a host's kernel with the wanted state. Each method of walk checks
// the collected Facts, and adds steps to the report. beginStep names a step and its host. add records a verdict, what was
// found, what was expected, and the fix. The fields Pending… list the state that the kernel lacks.

// repairCure is the advice for a rule or route that is missing from the kernel.
const repairCure = "Sallyport restores it within 30 s; if it disappears again, find the software that removes it"

// node checks the pod's node: sets, rules, mark, routing table and tunnel. It always returns true: the trace continues at the
// gateways, whatever it finds.
func (w *walk) node() bool {
	a := w.Agent
	w.beginStep("agent", a.Node).applied(a.Common)
	if len(a.DivertedAt) > 0 && a.ApplyError == "" {
		w.beginStep("BPF programs", a.Node).ok("packets that bypass netfilter are handed to it at %s", strings.Join(a.DivertedAt, ", "))
	}
	inKernel := fmt.Sprintf("%s to %s is found in the kernel, and gets fwmark %#x", a.View.Addr, w.Question.Packet, a.Mark)
	w.filter(a.Common, "sets", "rules", inKernel)
	w.checkPresent("ip rule", a.PendingTunnel.Rules, fmt.Sprintf("fwmark %#x has its ip rule", a.Mark))
	// Check the device before the routes: if it is down, that is also why the routes are missing.
	w.device("tunnel", a.Common)
	w.checkPresent("table", a.PendingTunnel.Routes, fmt.Sprintf("the route into the tunnel to %s is present", a.Remote))
	w.beginStep("route", a.Node)
	switch {
	case a.KernelRouteError != "":
		w.add(Wrong, a.KernelRouteError, fmt.Sprintf("device %s to %s", a.Device, a.Remote), "see the steps above")
	case a.KernelRoute.Device != a.Device || a.KernelRoute.Remote != a.Remote:
		w.add(Wrong, fmt.Sprintf("the kernel routes fwmark %#x by table %d to device %s, tunnel end %s",
			a.Mark, a.KernelRoute.Table, a.KernelRoute.Device, tunnelEnd(a.KernelRoute.Remote)),
			fmt.Sprintf("device %s to %s", a.Device, a.Remote), "see the steps above; if they pass, an ip rule of other software comes first: check ip rule")
	default:
		w.ok("the kernel routes fwmark %#x by table %d to device %s, tunnel end %s",
			a.Mark, a.KernelRoute.Table, a.KernelRoute.Device, a.KernelRoute.Remote)
	}
	w.nodeProblems(a.Common)
	w.readErrors(a.Common)
	return true
}

// applied checks that the agent or gateway could write its latest rules to the kernel.
func (w *walk) applied(c Common) {
	if c.ApplyError != "" {
		w.add(Wrong, "the latest rules could not be applied: "+c.ApplyError, "the latest rules in the kernel",
			"fix the cause in the error message; the apply is retried automatically")
		return
	}
	w.ok("the latest rules are in the kernel")
}

// filter checks the packet filter in two steps, one for the nftables sets and one for the rules. setsStep and rulesStep are the
// steps' names, and setsOK is the text for the first step if it passes.
func (w *walk) filter(c Common, setsStep, rulesStep, setsOK string) {
	var inSets, inRules []string
	for _, p := range c.PendingFilter {
		if p.Set {
			inSets = append(inSets, p.String())
		} else {
			inRules = append(inRules, p.String())
		}
	}
	w.checkPresent(setsStep, inSets, setsOK)
	w.checkPresent(rulesStep, inRules, "all of Sallyport's rules are present")
}

// checkPresent adds a step with the given name. The step fails if missing lists anything, and otherwise passes with the text
// ok.
func (w *walk) checkPresent(name string, missing []string, ok string) {
	w.name = name
	if len(missing) == 0 {
		w.ok("%s", ok)
		return
	}
	w.add(Wrong, firstFew(missing), ok, repairCure)
}

// device checks the tunnel's device, and the host's settings that keep packets from arriving.
func (w *walk) device(name string, c Common) {
	up := fmt.Sprintf("device %s is up", c.Device)
	if len(c.PendingTunnel.Device) > 0 || len(c.Settings) == 0 {
		w.checkPresent(name, slices.Concat(c.PendingTunnel.Device, c.Settings), up)
		return
	}
	w.name = name
	w.add(Wrong, firstFew(c.Settings), up+", and no host setting blocks the traffic",
		"change the setting as described: Sallyport does not change the host's own settings")
}

// firstFew joins the first few texts into one line, and says how many more there are.
func firstFew(all []string) string { return escape.Few(all, "; ", 3) }

// nodeProblems adds a failed step if the agent's or gateway's --node-ip does not match its Node. The other end of the tunnel
// then drops its packets.
func (w *walk) nodeProblems(c Common) {
	if len(c.NodeProblems) > 0 {
		w.add(Wrong, firstFew(c.NodeProblems), "a Node with the address of --node-ip",
			"correct the Node, or the flags --node-name and --node-ip")
	}
}

// readErrors adds a step if the agent or gateway could not read all of its kernel's state.
func (w *walk) readErrors(c Common) {
	if len(c.Errors) > 0 {
		w.beginStep("kernel", c.Node).add(Unknown, firstFew(c.Errors), "a readable kernel state",
			"read the log of the agent or gateway")
	}
}

func tunnelEnd(a netip.Addr) string {
	if !a.IsValid() {
		return "none"
	}
	return a.String()
}

func or(s, other string) string {
	if s == "" {
		return other
	}
	return s
}
