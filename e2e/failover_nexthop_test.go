package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

// switchDrops makes the switch drop the frames that match any of the rules, and no others.
func (w *world) switchDrops(rules ...string) {
	w.t.Helper()
	var chain strings.Builder
	for _, rule := range rules {
		chain.WriteString(rule + " drop; ")
	}
	_, err := w.Exec(lab.Switch, "nft", "table bridge hop; flush table bridge hop; table bridge hop { chain f { type filter hook forward priority -1; "+chain.String()+"}; }")
	w.must(err)
}

// awaitUnheard waits until a gateway has one problem with a next hop for each family, which contains the text. The text
// "" stands for no such problem.
func (w *world) awaitUnheard(j int, text string) {
	w.t.Helper()
	w.await(func() error {
		found := slices.DeleteFunc(w.status(lab.Gateway, j).Problems, func(p cluster.Problem) bool {
			return p.Reason != cluster.Unheard || !strings.Contains(p.Message, text)
		})
		if (text == "" && len(found) > 0) || (text != "" && len(found) != len(families)) {
			return fmt.Errorf("n%d reports %v about its next hops, want %q", j, found, text)
		}
		return nil
	})
}

func TestAHolderThatTheRouterDoesNotHearIsReplaced(t *testing.T) {
	t.Parallel()
	// The lab is its own, because a gateway remembers a refused VIP for minutes.
	w := prepareFor(t, lab.Options{GatewayArgs: append([]string{"--spread-delay", "1h"}, unhurried...)}, families)
	w.begin()
	holds := func(j int, want bool) {
		t.Helper()
		for _, s := range families {
			w.awaitVIP(j, s.vip, fmt.Sprint("held: ", want), func(v status.VIP) bool { return v.Held == want })
		}
	}
	giveTo := func(j int) {
		t.Helper()
		w.allFollow()
		for i, v := range w.status(lab.Gateway, j).VIPs {
			for _, holder := range w.Others(j) {
				if w.status(lab.Gateway, holder).VIPs[i].Held {
					_, err := w.handOverOf(v.Addr, holder, "--to", lab.NodeName(j))
					w.must(err)
				}
			}
		}
	}
	giveTo(1)
	holds(1, true)
	var all []*traffic
	for _, s := range families {
		w.seenEventually(selected(3), s.partner, s.vip)
		all = append(all, w.startTrafficAs(s.vip, s.partner, 3))
	}
	flowsAgain := func() {
		t.Helper()
		for _, tr := range all {
			w.flowsAgain(tr, time.Now())
		}
	}
	w.allFollow()

	terms := func() (terms []uint64) {
		for _, v := range w.status(lab.Gateway, 1).VIPs {
			terms = append(terms, v.Term)
		}
		return terms
	}
	before, late := terms(), w.late(1)
	w.switchDrops("iifname router")
	for _, j := range w.Options.GatewayNodes {
		w.awaitUnheard(j, "does not answer")
	}
	w.switchDrops()
	for _, j := range w.Options.GatewayNodes {
		w.awaitUnheard(j, "")
	}
	if now := terms(); !slices.Equal(now, before) && w.late(1) == late {
		t.Errorf("the terms went from %v to %v while the router was down for all", before, now)
	}
	giveTo(1)
	flowsAgain()

	w.switchDrops("iifname n1 oifname router", "iifname router oifname n1")
	holds(1, false)
	w.awaitUnheard(1, "does not answer")
	flowsAgain()
	w.switchDrops()
	w.awaitUnheard(1, "")

	w.switchDrops("iifname n1 arp saddr ip "+theVIP.String(), "iifname n1 ip saddr "+theVIP.String(), "iifname n1 ip6 saddr "+theVIP6.String())
	giveTo(1)
	w.awaitUnheard(1, "port security")
	holds(1, false)
	flowsAgain()

	for _, tr := range all {
		w.stop(tr)
	}
	w.noLeak()
}
