package e2e

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/debian"
	"github.com/sallyport/sallyport/e2e/lab"
)

func TestBlockFollowsItsHolderByBGP(t *testing.T) {
	inAreaBlocks(t)
	programs, err := debian.BGP(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	half := netip.PrefixFrom(lab.Block.Addr(), lab.Block.Bits()+1)
	for name, speaker := range map[string]struct {
		toHolder []netip.Prefix // for each VIP of announced; the examples have no IPv6
		prepare  func(f *fabric) func(j int) error
	}{
		"chart": {[]netip.Prefix{lab.Block, lab.TwinRange(lab.Block)}, func(f *fabric) func(int) error {
			vips := fmt.Sprintf(`gateway.vips=["%s,routed,block=%s", "%s,block=%s,routed"]`, announced[0], lab.Block, announced[1], lab.TwinRange(lab.Block))
			return f.chartsSpeaker("--set-json", vips, "--set", "gateway.bgp.passwordSecret=")
		}},
		"BIRD": {[]netip.Prefix{lab.Block}, func(f *fabric) func(int) error {
			return func(j int) error { return f.StartBIRD(programs, j, f.example("bird-block.conf")) }
		}},
		"FRR": {[]netip.Prefix{half}, func(f *fabric) func(int) error {
			return func(j int) error {
				return f.StartFRR(programs, lab.NodeName(j), strings.ReplaceAll(f.example("frr-block.conf"), lab.RouterAddr(1).String(), lab.RouterAddr(j).String()))
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			vips := announced[:len(speaker.toHolder)]
			f := &fabric{world: newWorld(t, lab.Options{Racks: true, VIPs: vips, Blocks: lab.BlocksOf(vips...)}), programs: programs}
			w := &blockWorld{relayWorld: &relayWorld{world: f.world}}
			for _, v := range vips {
				w.sides = append(w.sides, side{vip: v})
			}
			w.payAs(vips...)
			w.addTenants(20)
			f.must(f.StartRouters(lab.Routers{Programs: programs, BFD: time.Second}))
			startSpeaker := speaker.prepare(f)
			for _, j := range f.Options.GatewayNodes {
				f.must(startSpeaker(j))
			}
			f.begin()
			followed := func(among ...int) {
				for i, v := range vips {
					f.awaitRoutes(speaker.toHolder[i], f.holderOf(v, among...))
				}
				w.connectTenants()
				w.tenantsSurvive()
			}
			for j := 1; j <= 2; j++ {
				w.moveTo(j)
				followed(j)
			}
			w.replicated(1, 3)
			f.must(f.gateway(2).Kill())
			followed(1, 3)

			t.Log("the holder's speaker dies, and the others relay")
			holder := f.holderOf(vips[0], 1, 3)
			for _, p := range f.Daemons(holder) {
				f.must(p.Kill())
			}
			f.awaitRoutes(lab.Block, others(f.Options.GatewayNodes, holder)...)
			w.tenantsSurvive()
			f.noLeak()
		})
	}
}
