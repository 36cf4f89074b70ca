package k8s

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

// TestBoot takes the agent from a node, and then reboots the node. Its bystanders run all along, and its selected pods wait.
func TestBoot(t *testing.T) {
	t.Parallel()
	boots(t, cluster.Options{})
}

// boots leads the CNI plugin through a node's life. The first addon is installed before Sallyport, and the others after it.
func boots(t *testing.T, o cluster.Options) {
	o.Nodes, o.Spare = 3, 1
	settings := []string{slow, "gateway.replicas=1", `gateway.nodeSelector.kubernetes\.io/hostname=n1`, "agent.nodeSelector.steered=yes"}
	destinations := []netip.Addr{public}
	if o.CNI != nil && o.CNI.DualStack {
		o.VIPs = []netip.Addr{theVIP, lab.Twin(theVIP)}
		settings = append(settings, fmt.Sprintf("gateway.vips={%s,%s}", theVIP, lab.Twin(theVIP)))
		destinations = append(destinations, lab.Twin(public))
	}
	w := start(t, o)
	before := min(1, len(o.Addons))
	w.installAddons(o.Addons[:before])
	w.kubectl("label", "node", "--all", "steered=yes")
	w.install(settings...)
	w.installAddons(o.Addons[before:])
	for _, to := range destinations {
		w.routeTo(to)
	}
	const booted, joining = 2, 3
	w.gated(booted)

	// create makes one client for each address family.
	create := func(c client) (made []client) {
		for _, c.to = range destinations {
			w.create(c)
			made = append(made, c)
		}
		return made
	}
	var selected, bystanders []client
	w.step("with the agent", func() {
		selected = create(client{name: "bank", node: booted, selected: true})
		bystanders = create(client{name: "wiki", node: booted})
		w.run(selected...)
		w.run(bystanders...)
		w.hasPluginProblems(booted)
	})
	w.step("without the agent", func() {
		w.kubectl("label", "node", lab.NodeName(booted), "steered-")
		w.kubectl("wait", "pod", "--namespace", namespace, "--field-selector", "spec.nodeName="+lab.NodeName(booted), "--for=delete", "--timeout=1h")
		if o.CNI == nil && o.Addons == nil { // other plugins need the API server's Service, and ours must not
			w.shell(booted, "iptables -t raw -A OUTPUT -d 10.96.0.1 -j DROP")
		}
		late := create(client{name: "late", node: booted, selected: true})
		bystanders = slices.Concat(bystanders, create(client{name: "blog", node: booted}), create(client{name: "static", node: booted, static: true}))
		w.run(bystanders...)
		w.areHeld(late...)
		selected = append(selected, late...)
	})
	w.step("a boot without the agent", func() {
		_, err := w.PowerCut(booted)
		w.must(err)
		w.kubectl("delete", "events", "--all")
		w.must(w.PowerOn(booted))
		w.run(bystanders...)
		w.areHeld(selected...)
	})
	w.step("the agent returns", func() {
		w.kubectl("label", "node", lab.NodeName(booted), "steered=yes")
		w.run(selected...)
		w.run(bystanders...)
		w.hasPluginProblems(booted)
	})
	w.step("a node joins", func() {
		w.must(w.Join(w.ctx, joining, "steered=yes"))
		w.Options.Spare = 0
		early := create(client{name: "early", node: joining, selected: true, plain: true}) // it may start before an addon
		w.run(early...)
		for _, a := range o.Addons {
			w.must(w.AwaitAddon(w.ctx, a))
		}
		w.gated(joining)
		w.run(create(client{name: "new", node: joining})...)
		w.kubectl("delete", "pod", "--field-selector", "spec.nodeName="+lab.NodeName(joining))
	})
	w.step("an uninstall", func() {
		w.deleteAndRelease(selected...)
		w.uninstall()
		for _, j := range w.everyNode() {
			if left := w.shell(j, "find /etc/cni/net.d /opt/cni/bin /run -maxdepth 1 -name '*sallyport*' ! -path "+pluginBinary); left != "" {
				w.t.Errorf("left on n%d:\n%s", j, left)
			}
		}
		w.deleteAndRelease(bystanders[0])
		w.run(create(client{name: "shop", node: booted})...)
	})
	w.oneHolder()
}

// pluginBinary stays on a node after an uninstall.
const pluginBinary = "/opt/cni/bin/sallyport-cni-gate"

// gated awaits that our configuration is in force on node j beside the CNI's own.
func (w *world) gated(j int) {
	w.t.Helper()
	w.await(func() error {
		_, err := w.Run(j, "ls", "/etc/cni/net.d/00-00-sallyport.json", pluginBinary, "/run/sallyport/rules.json")
		return err
	})
}

// shell runs a script on node j, and returns its output.
func (w *world) shell(j int, script string) string {
	w.t.Helper()
	out, err := w.Run(j, "sh", "-ec", script)
	w.must(err)
	return out
}

// hasPluginProblems awaits pluginProblemsAre.
func (w *world) hasPluginProblems(j int, want ...string) {
	w.t.Helper()
	w.await(func() error { return w.pluginProblemsAre(j, want...) })
}

// pluginProblemsAre returns nil if the problems that node j's agent has with the CNI plugin have exactly these codes.
func (w *world) pluginProblemsAre(j int, want ...string) error {
	s, err := w.status(lab.Agent, j)
	var codes []string
	for _, problem := range s.Problems {
		if code := string(problem.Code); strings.HasPrefix(code, "cni-") {
			codes = append(codes, code)
		}
	}
	if err == nil && !slices.Equal(codes, want) {
		err = fmt.Errorf("the agent of n%d reports %v, want %v", j, codes, want)
	}
	return err
}
