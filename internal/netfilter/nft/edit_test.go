package nft

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// selections is a table with every kind of set that pods and routes change:
// where vmap, its classifier leads to chains, else to marks.
func selections(vmap bool) nf.Table {
	use := nf.Classify{By: "routes"}
	t := nf.Table{
		Name:          "sally_edit",
		Sets:          []nf.Set{{Name: "peers"}},
		Classifiers:   []nf.Classifier{{Name: "routes"}},
		LoadBalancers: []nf.LoadBalancer{{Name: "called"}},
	}
	if vmap {
		use.To = map[uint32]string{1: "one", 2: "two"}
		t.Chains = []nf.Chain{{Name: "one"}, {Name: "two"}}
	}
	t.Chains = append([]nf.Chain{{Name: "steer", Hook: nf.PreroutingMangle, Rules: []nf.Rule{
		{Match: nf.Match{NotSrcSet: "peers"}, Action: use},
	}}, {Name: "answer", Hook: nf.PreroutingNAT, Rules: []nf.Rule{{Action: nf.DNAT{By: "called"}}}}}, t.Chains...)
	return t
}

// another is a change such as a pod or a route makes.
func another(t *nf.Table, random *rand.Rand) {
	c := &t.Classifiers[0]
	c.Classes = nil
	for range 1 + random.IntN(4) {
		var targets []nf.Target
		for range random.IntN(4) {
			target := nf.Target{
				CIDR:  netip.PrefixFrom(netip.AddrFrom4([4]byte{203, 0, 113, byte(random.IntN(256))}), 20+random.IntN(13)).Masked(),
				Value: 1 + random.Uint32N(2),
			}
			if random.IntN(2) == 0 {
				first := uint16(random.IntN(1000))
				target.Ports = []nf.ProtocolPorts{{Protocol: []uint8{6, 17}[random.IntN(2)], Ports: nf.Ports{First: first, Last: first + uint16(random.IntN(3))}}}
			}
			targets = append(targets, target)
		}
		c.Classes = append(c.Classes, targets)
	}
	c.Sources = nil
	t.Sets[0].Addrs = nil
	t.LoadBalancers[0].Ports = nil
	for port := range uint16(3) {
		p := nf.BalancedPort{Addr: netip.AddrFrom4([4]byte{192, 0, 2, 10}), Protocol: 6, Port: port}
		for i := range random.IntN(5) {
			p.By = append(p.By, netip.AddrPortFrom(netip.AddrFrom4([4]byte{10, 244, 1, byte(i + random.IntN(3)*10)}), 8443))
		}
		t.LoadBalancers[0].Ports = append(t.LoadBalancers[0].Ports, p)
	}
	for i := range 20 {
		a := netip.AddrFrom4([4]byte{10, 244, 0, byte(i)})
		if random.IntN(2) == 0 {
			c.Sources = append(c.Sources, nf.Source{Addr: a, Class: random.IntN(len(c.Classes)), Fallback: random.IntN(2) * random.IntN(1+len(c.Classes))})
		}
		if random.IntN(2) == 0 {
			t.Sets[0].Addrs = append(t.Sets[0].Addrs, a)
		}
	}
}

// TestElementsOfEveryKindChange applies many changes in turn by two appliers: what one wrote, the other must find right.
func TestElementsOfEveryKindChange(t *testing.T) {
	for _, vmap := range []bool{true, false} {
		t.Run(fmt.Sprintf("verdicts=%t", vmap), func(t *testing.T) {
			netns.Test(t)
			ctx, random := context.Background(), rand.New(rand.NewPCG(1, 2))
			writer, reader := applier(t), applier(t)
			table := selections(vmap)
			for n := range 60 {
				another(&table, random)
				if err := writer.Apply(ctx, table); err != nil {
					t.Fatalf("change %d: %v", n, err)
				}
				before := now(t)
				if err := reader.Apply(ctx, table); err != nil || now(t) != before {
					t.Fatalf("change %d left something to do (%v):\n%s", n, err, nft(t, "list", "table", "ip", table.Name))
				}
			}
			if text := nft(t, "list", "table", "ip", table.Name); !strings.Contains(text, "203.0.") || !strings.Contains(text, "10.244.0.") {
				t.Errorf("nft does not list what was written:\n%s", text)
			}
		})
	}
}

// TestManyElementsAtOnce is more than one send buffer holds.
func TestManyElementsAtOnce(t *testing.T) {
	netns.Test(t)
	ctx, a, table := context.Background(), applier(t), selections(true)
	table.Classifiers[0].Classes = [][]nf.Target{{{CIDR: netip.MustParsePrefix("203.0.113.0/24"), Value: 1}}}
	for _, pods := range []int{0, 256, 30000, 1} {
		table.Classifiers[0].Sources = nil
		for i := range pods {
			source := nf.Source{Addr: netip.AddrFrom4([4]byte{10, 244, byte(i >> 8), byte(i)})}
			table.Classifiers[0].Sources = append(table.Classifiers[0].Sources, source)
		}
		if err := a.Apply(ctx, table); err != nil {
			t.Fatalf("%d pods: %v", pods, err)
		}
		got := -1
		for try := 0; got != pods && try < 20; try++ { // a dump misses elements while the kernel resizes the hash table
			have, err := readTable(table.Name)
			if err != nil {
				t.Fatal(err)
			}
			got = len(have.elements[sourcesMap("routes")])
		}
		if got != pods {
			t.Errorf("%d pods are in the kernel, not %d", got, pods)
		}
	}
}
