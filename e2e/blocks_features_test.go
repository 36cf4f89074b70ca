package e2e

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

// prints waits until a command on n1 prints all the texts, whatever its exit status.
func (w *world) prints(command string, texts ...string) (out string) {
	w.t.Helper()
	w.await(func() error {
		out, _ = w.Exec("n1", "sh", "-c", binary+" "+command+" 2>&1")
		for _, text := range texts {
			if !strings.Contains(out, text) {
				return fmt.Errorf("%s lacks %q:\n%.4000s", command, text, out)
			}
		}
		return nil
	})
	return out
}

func TestBlockShowsInTheTools(t *testing.T) {
	inAreaBlocks(t)
	log := filepath.Join(t.TempDir(), "audit")
	w := startBlocks(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, GatewayArgs: []string{"--audit-log", log}}, 1000)
	w.connectTenants()
	t.Log(w.prints("status --http "+lab.GatewayHTTP+" | head -12", "No problems", "198.19.0.0/22", "1001 of 1024"))
	t.Log(w.prints("trace app.tenant-6 203.0.113.5:8443 && echo passed", "the source is SNATed to 198.19.0.6", "1 SNATed to 198.19.0.6", "passed"))
	w.prints("handover 198.19.0.6", "hand over the VIP 192.0.2.10")
	if list := w.prints("allowlist", "198.19.0.6", "198.19.3.231", "2001:db8::c613:3e7"); strings.Contains(list, theVIP.String()) {
		t.Errorf("the allowlist has %s, which no route uses", theVIP)
	}
	w.awaitVIP(1, theVIP, "the ports of each address", func(v status.VIP) bool {
		return v.Connections == 1000 && len(v.Ports) == 10 && v.Ports[0].Used == 1 && v.Ports[0].Source == lab.Block.Addr()
	})
	_, metrics, err := w.Get(t.Context(), lab.Gateway, 1, "/metrics")
	if want := `{source_namespace="tenant-6",vip="198.19.0.6"} 1`; !strings.Contains(string(metrics), want) {
		t.Errorf("the metrics lack %s (%v)", want, err)
	}

	own := w.lastOfBlock(theVIP)
	w.must(w.Manifests.WriteRoute("payments", poolSpec([]netip.Addr{own.Prev()}, "audit: true\n")))
	w.seenEventually(selected(2), partner, own.Prev(), own)
	// The log names a holder of the block at that time, so only the last minute is in doubt.
	findsNoneWithoutAGap := func(question string) {
		t.Helper()
		await.True(t, question+" has no gap", func() bool {
			out := w.prints(question, "The logs cannot tell", "an open connection is found once it is a minute old")
			return !strings.Contains(out, "The answer is incomplete")
		})
	}
	findsNoneWithoutAGap("audit --at $(date -u +%FT%T.%NZ) " + log + " --vip " + own.String())
	s, err := w.StartStream(selected(2), partner, pace)
	w.must(err)
	w.survive([]*lab.Stream{s})
	question := fmt.Sprintf("audit --at %s --port %d %s --vip ", time.Now().Format(time.RFC3339Nano), s.Source().Port(), log)
	s.Stop()
	w.prints(question+own.Prev().String(), selected(2), own.Prev().String())
	findsNoneWithoutAGap(question + own.String())

	p := w.page("n1", "http://"+lab.GatewayHTTP+"/")
	w.must(p.Await(`/Block 198.19.0.0\/22: 1.?001 of 1.?024 in use/.test(document.getElementById("holders").textContent)`))
}

func TestBlockTakesTheFastPath(t *testing.T) {
	inAreaBlocks(t)
	w := startBlocks(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}}, 0)
	for _, f := range families {
		w.sees(selected(2), f.partner, w.lastOfBlock(f.vip))
		tr := w.startTrafficAs(w.lastOfBlock(f.vip), f.partner, 2)
		w.passesBeside(1)
		w.stop(tr)
		w.transfers(selected(2), f, 1<<20)
	}
}

func TestBlockRouteChangesItsAddress(t *testing.T) {
	inAreaBlocks(t)
	w := startBlocks(t, blockKinds["onlink"], 0)
	w.nft(lab.PartnerHost, `table inet stateful { chain in { type filter hook input priority 0;
		ct state new tcp flags & syn == 0 drop; }; }`)
	var streams []*lab.Stream
	var oneWay net.Conn
	w.in(selected(3), func() (err error) {
		oneWay, err = net.Dial("udp", netip.AddrPortFrom(partner, lab.DiscardPort).String())
		return err
	})
	defer oneWay.Close()
	former := w.lastOfBlock(theVIP)
	for _, addr := range []netip.Addr{former, theVIP, lab.Block.Addr(), lab.Nth(lab.Block, 256)} {
		w.payAs(addr, lab.Twin(addr))
		for to, as := range map[netip.Addr]netip.Addr{partner: addr, partner6: lab.Twin(addr)} {
			w.seenEventually(selected(3), to, as, former, lab.Twin(former))
			reading, err := w.StartListening(selected(3), to)
			w.must(err)
			sending, err := w.StartStream(selected(3), to, 100*time.Millisecond)
			w.must(err)
			streams = append(streams, reading, sending)
		}
		former = addr
		arrived := w.countAt(lab.PartnerHost, fmt.Sprintf("ip saddr %s udp dport %d", addr, lab.DiscardPort))
		w.await(func() error {
			if _, err := oneWay.Write([]byte("log")); err != nil || arrived() == 0 {
				return fmt.Errorf("the unanswered flow has not moved to %s (%v)", addr, err)
			}
			return nil
		})
	}
	w.survive(streams)
	w.must(w.gateway(1).Kill())
	w.holderOf(theVIP, 2, 3)
	w.holderOf(theVIP6, 2, 3)
	w.survive(streams)

	// The first tenant gets the block's first address. Only the connections from that address end, in both families. The
	// partner's firewall drops the segments of unknown connections, so the reset must come from the pod's node.
	w.addTenants(1)
	hasPassed := func(s *lab.Stream) bool {
		return s.Source().Addr() == lab.Block.Addr() || s.Source().Addr() == lab.Twin(lab.Block.Addr())
	}
	for _, s := range streams {
		if hasPassed(s) {
			await.True(t, "the former tenant's connection is reset", func() bool {
				return errors.Is(s.Broken(), syscall.ECONNRESET)
			})
		}
	}
	w.survive(slices.DeleteFunc(streams, hasPassed))
	w.noLeak()
}

func TestBlockPoolReachesAHostname(t *testing.T) {
	inAreaBlocks(t)
	vips := []netip.Addr{theVIP, theVIP.Next()}
	blocks := map[netip.Addr]netip.Prefix{vips[0]: lab.Block, vips[1]: netip.MustParsePrefix("198.19.4.0/24")}
	w, zone := hosts(t, lab.Options{VIPs: vips, Blocks: blocks}, "{vips: [198.19.0.7, 198.19.4.7], namespaceSelector: {}, destinations: [{host: "+theHost+"}]}")
	zone.Set(theHost, partner.String())
	pods := []string{w.podWith("a", 1, vips[0], vips), w.podWith("b", 2, vips[1], vips)}
	w.begin()
	for i, pod := range pods {
		own := lab.Nth(blocks[vips[i]], 7)
		await.True(t, "the pod resolves the hostname", func() bool { return w.resolver(pod, "udp").lossy().addresses(theHost) == partner.String() })
		w.sees(pod, partner, own)
		listed := w.status(lab.Gateway, 1).Pods
		if p := listed[slices.IndexFunc(listed, func(p status.Pod) bool { return p.Name == pod })]; p.VIPs["payments"] != own {
			t.Errorf("the status has %+v, want %s", p, own)
		}
	}
	w.noLeak()
}

// The namespaces batch and default share one address, and batch also has a pod with another.
func TestBlockHasFairSharesForEachAddress(t *testing.T) {
	w := tenantsWorld(t, lab.Options{Nodes: 3, GatewayNodes: []int{1}, Blocks: lab.BlocksOf(theVIP)})
	shared := lab.Nth(lab.Block, 1)
	w.must(w.Manifests.WriteRoute("apart", poolSpec([]netip.Addr{shared.Next()}, "")))
	_, err := w.AddPod(lab.PodSpec{Namespace: "batch", Name: "apart", Node: 2, Annotations: map[string]string{lab.RoutesAnnotation: "apart"}})
	w.must(err)
	w.payAs(shared)
	w.seenEventually(batch(2), partner, shared, theVIP)
	w.seenEventually("apart", partner, shared.Next())
	to := netip.AddrPortFrom(partner, lab.UDPPort)
	w.leakPorts("udp", to, 1)
	w.says(lab.Gateway, 1, "source ports of "+shared.String())
	w.awaitRejected(batch(2), "udp", to)
	w.connectsFiftyTimes(selected(2), "udp", to)
	w.connectsFiftyTimes("apart", "udp", to)
}
