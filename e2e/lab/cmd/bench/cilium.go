package main

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/sallyport/sallyport/e2e/lab"
)

// cilium measures what pods pay behind the stand-in for Cilium, with BPF host routing. That mode is the fastest without
// Sallyport, and the one in which steered packets take a detour.
func (b *bench) cilium(ctx context.Context) (text string, _ error) {
	if accountsSoftirqs() {
		return "", errors.New("this kernel leaves softirqs out of a thread's CPU time: use one without CONFIG_IRQ_TIME_ACCOUNTING")
	}
	o := lab.Options{Cilium: lab.CiliumNative}
	bare := way{name: "bare", suffix: "n", options: o, make: func(*world) error { return nil }}
	beside := way{name: "cilium", suffix: "c", options: o, make: (*world).start}
	named := way{name: "names", suffix: "q", options: o, make: (*world).startWithNames}
	named.options.Env = []string{"SALLYPORT_NAMES_SERVER=" + lab.PublicAddr.String()}
	bridge := way{name: "bridge", suffix: "f", options: slowPath, make: (*world).start}
	for _, t := range []costTable{
		{title: "an unselected pod: CPU time, µs, and to a node without Sallyport", columns: datagramAndHTTPS, callers: []*caller{
			{title: "the stand-in without Sallyport", way: bare},
			{title: "with an agent", way: beside, targets: []float64{1.07}},
			{title: "with an agent, and a route with an FQDN destination", way: named, targets: []float64{1.07}},
		}},
		{title: "a steered pod: CPU time, µs, and to hand-made", selected: true, columns: datagramAndHTTPS, callers: []*caller{
			{title: "hand-made, behind a bridge", way: b.way(handMade)},
			{title: "behind a bridge, `--fast-path=false`", way: bridge},
			{title: "behind the stand-in", way: beside},
		}},
	} {
		if err := b.fill(ctx, t); err != nil {
			return "", err
		}
		if text != "" {
			text += "\n"
		}
		text += t.text()
	}
	return text, nil
}

// startWithNames starts a lab whose route also has a wildcard, so that the programs for DNS are attached.
func (w *world) startWithNames() error {
	vip := w.Options.VIPs[0]
	spec := fmt.Sprintf("vip: %q\nnamespaceSelector: {}\ndestinations: [{cidr: %q}, {host: '*.pay.example'}]\n", vip, netip.PrefixFrom(w.partner(), 32))
	return errors.Join(w.Manifests.WriteRoute("payments", spec), w.start())
}
