package e2e

import (
	"fmt"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// sourceGuard returns the rules of a switch port that passes ARP and NDP, and drops the VIPs' other packets.
func sourceGuard(ports string) []string {
	return []string{
		fmt.Sprintf("iifname %s ip saddr %s", ports, theVIP),
		fmt.Sprintf("iifname %s ip6 saddr %s meta l4proto != icmpv6", ports, theVIP6),
		fmt.Sprintf("iifname %s ip6 saddr %s icmpv6 type echo-request", ports, theVIP6),
	}
}

// startOnN1 returns a lab in which n1 holds the VIPs of both families. The router drops what matches the filter and is
// sent to it from a VIP.
func startOnN1(t *testing.T, filter string) *world {
	t.Helper()
	w := prepareFor(t, lab.Options{}, families)
	w.nft(lab.Router, fmt.Sprintf("table inet acl { chain input { type filter hook input priority 0; icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept; "+
		"ip saddr %s %s drop; ip6 saddr %s %[2]s drop; }; }", theVIP, filter, theVIP6))
	w.begin()
	w.moveBothTo(1)
	return w
}

func (w *world) moveBothTo(j int) { (&relayWorld{world: w, sides: families}).moveTo(j) }

const (
	filtersNothing = "tcp dport 1"
	filtersPings   = "meta l4proto { icmp, icmpv6 }"
	filtersAll     = ""
)

// keepCalling lets a pod open connections to a port of the partner, whatever comes of them.
func (w *world) keepCalling(port uint16) {
	var callers sync.WaitGroup
	for _, f := range families {
		callers.Go(func() {
			for tick := time.Tick(time.Second / 2); w.t.Context().Err() == nil; <-tick {
				if c, err := w.Dial(selected(3), netip.AddrPortFrom(f.partner, port), time.Second/2); err == nil {
					c.Close()
				}
			}
		})
	}
	w.t.Cleanup(callers.Wait)
}

// awaitVIPPings waits until the router has seen that many further pings from each VIP.
func (w *world) awaitVIPPings(n int) {
	w.t.Helper()
	w.nft(lab.Router, fmt.Sprintf("table inet pings; delete table inet pings; table inet pings { chain input { type filter hook input priority -1; "+
		"ip saddr %s icmp type echo-request counter; ip6 saddr %s icmpv6 type echo-request counter; }; }", theVIP, theVIP6))
	w.await(func() error {
		rules, err := w.Exec(lab.Router, "nft", "list table inet pings")
		for _, m := range regexp.MustCompile(`packets (\d+)`).FindAllStringSubmatch(rules, -1) {
			if seen, _ := strconv.Atoi(m[1]); seen < n {
				return fmt.Errorf("%d of %d pings", seen, n)
			}
		}
		return err
	})
}

func (w *world) streamsOfBothFamilies() (streams []*lab.Stream) {
	w.t.Helper()
	for _, f := range families {
		w.seenEventually(selected(3), f.partner, f.vip)
		s, err := w.StartStream(selected(3), f.partner, pace)
		w.must(err)
		w.goesOn(s)
		streams = append(streams, s)
	}
	return streams
}

func (w *world) awaitSourceGuard(j int, words ...string) {
	w.t.Helper()
	for _, f := range families {
		w.says(lab.Gateway, j, append(words, f.vip.String(), "IP Source Guard")...)
	}
}

// leavesFilteredPort demands that a gateway hands over within 30 seconds of the fault, and that the streams survive.
func (w *world) leavesFilteredPort(j int, fault func()) {
	w.t.Helper()
	streams := w.streamsOfBothFamilies()
	stood := w.witness()
	fault()
	since := time.Now()
	w.awaitSourceGuard(j, "when this gateway held the VIP")
	took := time.Since(since)
	w.t.Logf("n%d has handed over after %v", j, took)
	if took > 30*time.Second+stood.Within(since, time.Now()) {
		w.t.Errorf("n%d has kept a VIP for too long", j)
	}
	w.awaitImpaired(j, "switch port")
	for _, s := range streams {
		w.goesOn(s)
	}
	w.noLeak()
}

func TestSourceGuardOnTheNewHoldersPortEndsWithAHandover(t *testing.T) {
	inAreaImpaired(t)
	w := startOnN1(t, filtersNothing)
	w.keepCalling(lab.TCPPort)
	w.leavesFilteredPort(2, func() {
		w.switchDrops(sourceGuard("n2")...)
		w.moveBothTo(2)
	})
}

func TestSourceGuardIsFoundWithoutNewConnections(t *testing.T) {
	inAreaImpaired(t)
	w := startOnN1(t, filtersNothing)
	w.awaitVIPPings(2)
	w.leavesFilteredPort(1, func() { w.switchDrops(sourceGuard("n1")...) })
}

func TestSourceGuardIsFoundBehindAPingFilter(t *testing.T) {
	inAreaImpaired(t)
	w := startOnN1(t, filtersPings)
	w.keepCalling(lab.TCPPort)
	w.awaitVIPPings(2 * pingsOfALostTest)
	w.leavesFilteredPort(1, func() { w.switchDrops(sourceGuard("n1")...) })
}

func TestSourceGuardOnAllPortsMovesAVIPOnceToEachGateway(t *testing.T) {
	inAreaImpaired(t)
	w := startOnN1(t, filtersNothing)
	w.keepCalling(lab.TCPPort)
	before := w.status(lab.Gateway, 1).VIPs
	w.switchDrops(sourceGuard("{ n1, n2, n3 }")...)
	for _, j := range w.Options.GatewayNodes {
		w.awaitSourceGuard(j)
	}
	w.switchDrops()
	w.awaitVIPPings(2)
	for i, v := range w.status(lab.Gateway, 1).VIPs {
		if moves := v.Term - before[i].Term; moves > 4 {
			t.Errorf("%s has moved %d times", v.Addr, moves)
		}
	}
	w.awaitImpaired(w.holder())
}

// In each case pods call a port in vain, and the router answers no ping from a VIP.
func TestSourceGuardIsNotSuspectedOfAPingFilter(t *testing.T) {
	inAreaImpaired(t)
	const closedPort = 7443
	for name, c := range map[string]struct {
		filter  string
		traffic func(w *world)
	}{
		"the router rejects datagrams": {filtersPings, func(*world) {}},
		"UDP gets replies": {filtersAll, func(w *world) {
			for _, f := range families {
				e, err := w.StartEcho(selected(3), f.partner, 10*pace)
				w.must(err)
				w.t.Cleanup(func() { e.Stop() })
			}
		}},
		"TCP has worked": {filtersAll, func(w *world) {
			streams := w.streamsOfBothFamilies()
			w.awaitVIPPings(3 * pingsOfALostTest)
			for _, s := range streams {
				s.Stop()
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			w := startOnN1(t, c.filter)
			w.nft(lab.PartnerHost, fmt.Sprintf("table inet closed { chain input { type filter hook input priority -10; tcp dport %d drop; }; }", closedPort))
			c.traffic(w)
			w.keepCalling(closedPort)
			w.awaitVIPPings(5 * pingsOfALostTest)
			if strings.Contains(w.gatewayLog(1), "is impaired") {
				t.Error("n1 has reported its switch port")
			}
			w.awaitImpaired(1)
		})
	}
}

const pingsOfALostTest = 4
