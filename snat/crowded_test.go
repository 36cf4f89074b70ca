package snat

import (
	"net/netip"
	"reflect"
	"testing"

	"github.com/sallyport/sallyport/cluster"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

var (
	withNodePorts = Config{NodePorts: nf.Ports{First: 30000, Last: 32767}}
	below, above  = nf.Ports{First: 1024, Last: 29999}, nf.Ports{First: 32768, Last: 65535}
)

func TestWhichDestinationsAreCrowded(t *testing.T) {
	for _, c := range []struct {
		what         string
		cfg          Config
		below, above int
		percent      uint8 // 0: not crowded
	}{
		{"just under half of the upper range", withNodePorts, 0, 16383, 0},
		{"half", withNodePorts, 0, 16384, 77},
		{"half, after some have moved", withNodePorts, 8192, 8192, 44},
		{"a full upper range", withNodePorts, 0, 32768, 100},
		{"a full lower range", withNodePorts, 28976, 1, 1},
		{"both full", withNodePorts, 28976, 32768, 1},
		{"pods with low ports", withNodePorts, 20000, 0, 0},
		{"no NodePorts", Config{}, 0, 30000, 0},
	} {
		count := NewPortCount(c.cfg)
		for i := range c.below {
			count.Add(countedVIP, bank, Port{Number: below.First + uint16(i)})
		}
		for i := range c.above {
			count.Add(countedVIP, bank, Port{Number: above.First + uint16(i)})
		}
		var want []Crowded
		if c.percent > 0 {
			want = []Crowded{{countedVIP, bank, c.percent}}
		}
		if got := count.Crowded(); !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %v, want %v", c.what, got, want)
		}
	}
}

// Each connection keeps its port for 120 s, and the ports are counted every 15 s.
func TestASteadyLoadFillsBothRangesAlike(t *testing.T) {
	const perSecond, kept, every = 450, 120, 15
	for phase := 0; phase < every; phase += 5 {
		var opened [][2]int // below and above, by second
		percent := 0
		for now := range 600 {
			opened = append(opened, [2]int{perSecond * percent / 100, perSecond - perSecond*percent/100})
			count, used := NewPortCount(withNodePorts), [2]int{}
			for at := max(0, now-kept+1); at <= now; at++ {
				for side, pool := range []nf.Ports{below, above} {
					used[side] += opened[at][side]
					for n := 0; now%every == phase && n < opened[at][side]; n++ {
						count.Add(countedVIP, bank, Port{Number: pool.First, Expiring: at+kept <= now+every})
					}
				}
			}
			if used[0] > size(below)*93/100 || used[1] > size(above)*93/100 {
				t.Fatalf("first count after %d s: %v ports are in use after %d s, of %d and %d", phase, used, now, size(below), size(above))
			}
			for _, c := range count.Crowded() {
				percent = int(c.Percent)
			}
		}
	}
}

func TestTheRulesOfCrowdedDestinations(t *testing.T) {
	sip, other := Destination{Addr: bank.Addr, Port: 5060, Protocol: 17}, netip.MustParseAddr("192.0.2.11")
	cfg := withNodePorts
	cfg.Crowded = []Crowded{{countedVIP, bank, 40}, {countedVIP, sip, 50}, {other, bank, 60}}
	called := func(vip netip.Addr, protocol cluster.Protocol) []cluster.PlannedCallback {
		return []cluster.PlannedCallback{{VIP: vip, Protocol: protocol, Port: 5060}}
	}
	for what, c := range map[string]struct {
		callbacks []cluster.PlannedCallback
		want      []uint8
	}{
		"no callbacks":         {nil, []uint8{40, 50}},
		"a TCP callback":       {called(countedVIP, cluster.TCP), []uint8{40, 50}},
		"a UDP callback":       {called(countedVIP, cluster.UDP), []uint8{40}},
		"that of a second VIP": {called(other, cluster.UDP), []uint8{40, 50}},
	} {
		var got []uint8
		for _, r := range lowerRangeRules(cfg, countedVIP, c.callbacks) {
			got = append(got, r.Match.Percent)
			if r.Action != (nf.SNAT{To: countedVIP, Ports: below}) || r.Match.SrcPorts != (nf.Ports{First: 30000, Last: 65535}) || r.Match.Dst != bank.Addr {
				t.Errorf("%s: %+v", what, r)
			}
		}
		if !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: rules for %v percent, want %v", what, got, c.want)
		}
	}
}

func TestOfTwoFullRangesTheOneWithClosedConnectionsIsUsed(t *testing.T) {
	count := NewPortCount(withNodePorts)
	for port := range 1 << 16 {
		count.Add(sharedVIP, sharedAPI, Port{Number: uint16(port), TimeWait: port < 30000})
	}
	if got := count.Crowded(); len(got) != 1 || got[0].Percent != 100 {
		t.Errorf("the crowded destinations are %+v, want all connections in the lower range", got)
	}
}
