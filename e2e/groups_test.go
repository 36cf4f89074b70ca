package e2e

import (
	"fmt"
	"net/netip"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

// group gives the nodes the label egress=NAME, or no label for "".
func (w *world) group(name string, nodes ...int) {
	w.t.Helper()
	for _, j := range nodes {
		labels := map[string]string{"egress": name}
		if name == "" {
			labels = nil
		}
		w.must(w.Label(j, labels))
	}
}

func optionsFor(text string, vips ...netip.Addr) map[netip.Addr]string {
	options := map[netip.Addr]string{}
	for _, vip := range vips {
		options[vip] = text
	}
	return options
}

// onlyOn waits until exactly the nodes have conntrack entries that are SNATed to the address, among the running gateways.
func (w *world) onlyOn(source netip.Addr, nodes ...int) {
	w.t.Helper()
	family := "ipv4"
	if source.Is6() {
		family = "ipv6"
	}
	w.await(func() error {
		have := slices.DeleteFunc(slices.Clone(w.Options.GatewayNodes), func(j int) bool {
			entries, err := w.Exec(lab.NodeName(j), "conntrack", "-L", "-f", family, "-w", fmt.Sprint(gatewayZone), "-q", source.String())
			w.must(err)
			return !w.gateway(j).Alive() || !strings.Contains(entries, "ESTABLISHED")
		})
		if !slices.Equal(have, nodes) {
			return fmt.Errorf("the nodes %v have connections of %s, want %v", have, source, nodes)
		}
		return nil
	})
}

// quietAndReady waits until the gateways on the nodes are ready, and have neither a problem nor a note about their VIPs.
func (w *world) quietAndReady(nodes ...int) {
	w.t.Helper()
	for _, j := range nodes {
		w.await(w.ready(lab.Gateway, j))
		w.content(lab.Gateway, j)
		w.awaitNote(lab.Gateway, j, "VIP ", false)
	}
}

func TestAVIPFollowsItsLabel(t *testing.T) {
	t.Parallel()
	sides := variants(1, families)
	w := prepareFor(t, lab.Options{Everyday: true, VIPOptions: optionsFor("node=egress=pci", theVIP, theVIP6)}, sides)
	w.group("pci", 1, 2)
	w.begin()
	w.watchARP()
	var loads []*load
	for _, f := range sides {
		loads = append(loads, w.startLoadOn(f, 1, 3))
		w.onlyOn(f.vip, 1, 2)
	}
	w.quietAndReady(1, 2, 3)

	w.group("pci", 3)
	w.group("", 1, 2)
	for i, f := range sides {
		w.holderOf(f.vip, 3)
		w.onlyOn(f.vip, 3)
		loads[i].flows()
		loads[i].kept()
	}
	w.says(lab.Gateway, 3, "only the gateway on n3 matches egress=pci")
	w.prints("status --http "+lab.GatewayHTTP, "only on egress=pci (n3)", "not needed on this node")
	if testing.Short() {
		return
	}
	p := w.page("n1", "http://"+lab.GatewayHTTP+"/")
	w.must(p.Await(`(text => text.includes("only on egress=pci (n3)") && !/not eligible|not in sync/.test(text))(document.querySelector(".history")?.textContent ?? "")`))

	// Without its label, the holder must even get the VIP back after a pause that ends its lease.
	w.group("", 3)
	w.says(lab.Gateway, 3, "no longer matches egress=pci")
	w.must(w.gateway(3).Pause())
	w.awaitVIP(1, theVIP, "without a holder", func(v status.VIP) bool { return v.Holder == "" })
	w.must(w.gateway(3).Continue())
	for _, f := range sides {
		w.sees(selected(1), f.partner, f.vip)
	}
	w.noLeak()
}

// Only n4 and n5 have the tenant's VLAN. The other VIPs are a pool with blocks on n1 to n3.
func TestATenantHasGatewaysOfItsOwn(t *testing.T) {
	t.Parallel()
	repeats(t, "TestAVIPFollowsItsLabel")
	own := []netip.Addr{lab.TenantVIP, lab.Twin(lab.TenantVIP)}
	o := lab.Options{Nodes: 5, Everyday: true, Spread: 2 * time.Second, Blocks: lab.BlocksOf(theVIP, theVIP6), VIPs: append([]netip.Addr{theVIP, theVIP6}, own...)}
	o.VIPOptions = optionsFor("node=egress=shared,prefer=n2", theVIP, theVIP6)
	o.VIPOptions[own[0]], o.VIPOptions[own[1]] = "node=egress=pci", "node=n4,node=n5"
	w := newWorld(t, o)
	w.group("shared", 1, 2, 3)
	w.group("pci", 4, 5)
	shared := []netip.Addr{w.lastOfBlock(theVIP), w.lastOfBlock(theVIP6)}
	w.payAs(shared...)
	w.must(w.Manifests.WriteRoute("cards", poolSpec(own, "audit: true\n")))
	w.must(w.Annotate(unselected(1), "cards"))
	logs := t.TempDir()
	startGateway := func(j int) {
		_, err := w.StartGateway(j, "--audit-log", filepath.Join(logs, lab.NodeName(j)))
		w.must(err)
	}
	for j := 1; j <= 5; j++ {
		if j <= 3 {
			w.sh(lab.NodeName(j), "ip link delete tenant")
		}
		startGateway(j)
		_, err := w.StartAgent(j)
		w.must(err)
	}
	w.awaitReady()
	var ofTenant, ofOthers []*lab.Stream
	for i, f := range families {
		w.seenEventually(unselected(1), f.partner, own[i])
		w.seenEventually(selected(5), f.partner, shared[i])
		tenants, err := w.StartStream(unselected(1), f.partner, pace)
		w.must(err)
		others, err := w.StartStream(selected(5), f.partner, pace)
		w.must(err)
		ofTenant, ofOthers = append(ofTenant, tenants), append(ofOthers, others)
		w.onlyOn(own[i], 4, 5)
		w.onlyOn(shared[i], 1, 2, 3)
		w.holderOf(f.vip, 2)
	}
	w.quietAndReady(1, 2, 3, 4, 5)
	w.prints("doctor --http "+lab.GatewayHTTP+" | grep -c VIP", "0\n")
	w.prints("trace "+unselected(1)+" 203.0.113.5:8443", "holds "+own[0].String())

	crashed := w.holderOf(own[0])
	w.must(w.gateway(crashed).Kill())
	w.holderOf(own[0], 9-crashed)
	w.holderOf(own[1], 9-crashed)
	w.survive(ofTenant)
	w.must(w.gateway(9 - crashed).Kill())
	w.awaitVIP(1, own[0], "without a holder", func(v status.VIP) bool { return v.Holder == "" })
	w.prints("doctor --http "+lab.GatewayHTTP, "has no holder, and may be held only on egress=pci (n4, n5)")
	w.prints("trace "+unselected(1)+" 203.0.113.5:8443", "it may be held only on egress=pci (n4, n5)")
	w.survive(ofOthers)
	for j := 1; j <= 3; j++ {
		w.must(w.ready(lab.Gateway, j)())
	}
	startGateway(9 - crashed)
	w.survive(ofTenant)
	w.noLeak()
	if files, err := w.Exec("n1", "grep", "-rl", unselected(1), logs); err != nil || regexp.MustCompile(`/n[123]\b`).MatchString(files) {
		t.Errorf("only n4 and n5 must have audit records of the tenant: %s (%v)", files, err)
	}
}

func TestAGatewayThatLacksNodeIsReportedWhenItHolds(t *testing.T) {
	t.Parallel()
	repeats(t, "TestAVIPFollowsItsLabel")
	w := newWorld(t, lab.Options{VIPOptions: optionsFor("node=n1,node=n2", theVIP)})
	w.begin()
	w.must(w.gateway(3).Stop())
	clear(w.Options.VIPOptions)
	w.restartGateway(3)
	holder := w.holder()
	w.must(w.gateway(3 - holder).Stop())
	_, err := w.handOver(holder)
	w.must(err)
	w.says(lab.Gateway, holder, "its holder n3 runs on a node that does not match n1 or n2")
}

func TestOutsideGatewaysAreSelectedByName(t *testing.T) {
	w := startOutside(t, lab.Options{Nodes: 4, VIPOptions: optionsFor("node=n1,node=n2", theVIP, theVIP6)}, 1, 2)
	var streams []*lab.Stream
	for _, f := range families {
		w.seenEventually(selected(4), f.partner, f.vip)
		s, err := w.StartStream(selected(4), f.partner, pace)
		w.must(err)
		streams = append(streams, s)
		w.onlyOn(f.vip, 1, 2)
	}
	w.quietAndReady(1, 2, 3)
	holder := w.holder()
	w.must(w.gateway(holder).Kill())
	w.holderOf(theVIP, 3-holder)
	w.survive(streams)
	w.noLeak()
}
