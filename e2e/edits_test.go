package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// The holder has the edit before the agent, and drops the SYNs that the node still sends to the old VIP.
func TestAConnectDuringAChangeOfItsVIPDoesNotHang(t *testing.T) {
	t.Parallel()
	repeats(t, "./agent/sweep TestAConnectHasTimeForItsAnswerAfterAnEdit")
	old, next := []netip.Addr{theVIP, theVIP6}, []netip.Addr{otherVIP, lab.Twin(otherVIP)}
	w := newWorld(t, lab.Options{Everyday: true, Nodes: 2, GatewayNodes: []int{1}, VIPs: slices.Concat(old, next)})
	w.must(w.Manifests.WriteRoute("payments", poolSpec(old, "")))
	w.begin()
	var targets []netip.Addr
	for i, f := range families {
		w.seenEventually(selected(2), f.partner, old[i])
		targets = append(targets, f.partner, w.dialled(2, f.partner))
	}
	agent, err := w.Program(lab.Agent, 2)
	w.must(err)
	w.must(agent.Pause())
	w.must(w.Manifests.WriteRoute("payments", poolSpec(next, "")))
	w.await(func() error {
		if _, err := w.SeenAs(selected(2), partner, time.Second); err == nil {
			return errors.New("the holder still accepts the old VIP")
		}
		return nil
	})
	ended := make(chan error, len(targets))
	for _, to := range targets {
		go func() {
			_, err := w.SeenAs(selected(2), to, await.Limit)
			ended <- err
		}()
	}
	await.True(t, "all connects have begun", func() bool {
		sockets, _ := w.Exec(selected(2), "ss", "-Htn", "state", "syn-sent")
		return strings.Count(sockets, "\n") >= len(targets)
	})
	w.must(agent.Continue())
	for range targets {
		if err := await.From(t, ended); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("a connect ends with %v, and is not refused", err)
		}
	}
	for i, f := range families {
		w.sees(selected(2), w.dialled(2, f.partner), next[i])
	}
	w.noLeak()
}

// hearsThePartner demands that connections on which the pod only reads still deliver.
func (w *world) hearsThePartner(idle []waiting) {
	w.t.Helper()
	for _, c := range idle {
		_, err := c.server.Write([]byte("!"))
		w.must(errors.Join(err, c.client.SetReadDeadline(time.Now().Add(await.Limit))))
		if _, err := c.client.Read(make([]byte, 1)); err != nil {
			w.t.Fatalf("%s has ended: %v", c, err)
		}
	}
}

// establishedAtTheVIP lists the pods' TCP connections at the gateway on n1. It leaves out the host's zone, which tracks the
// agents' connections to the VIP once the last route is gone.
func (w *world) establishedAtTheVIP() string {
	entries, err := w.Exec("n1", "sh", "-ec", "conntrack -L --zone 51 -p tcp --state ESTABLISHED --reply-dst "+theVIP.String()+" 2>/dev/null")
	w.must(err)
	return entries
}

func TestBystanderWaitsThroughTheRenamingOfItsRoute(t *testing.T) {
	w := longLeakTest(t)
	w.payAs(theVIP, theVIP6)
	w.must(w.Annotate(selected(2), "payments,renamed"))
	w.runAgent()
	for _, f := range families {
		w.seenEventually(selected(2), f.partner, f.vip)
	}
	idle := w.openWaiting([]string{selected(2)}, partner, partner6)
	w.must(w.agent(2).Stop()) // its prompts would restore the connections
	oldRoute := regexp.MustCompile(`mark=\d+`).FindString(w.establishedAtTheVIP())
	w.shell("n1", "sed -i 's/name: payments/name: renamed/' "+w.Manifests.Dir+"/egressroute-payments.yaml")
	await.True(t, "the gateway has swept the old route's connections", func() bool { return !strings.Contains(w.establishedAtTheVIP(), oldRoute) })
	w.hearsThePartner(idle)
}

// As after kubectl replace --force, the agent gets the deletion and the creation as one view.
func TestAWaitingConnectionOutlastsADeletionThatOnlyTheGatewaySees(t *testing.T) {
	w := longLeakTest(t)
	w.payAs(theVIP, theVIP6)
	w.must(w.Annotate(selected(2), "payments"))
	agents := filepath.Join(t.TempDir(), "manifests")
	w.must(os.CopyFS(agents, os.DirFS(w.Manifests.Dir)))
	w.runAgent("--source", "dir:"+agents)
	for _, f := range families {
		w.seenEventually(selected(2), f.partner, f.vip)
	}
	w.dropNotices() // their prompts would restore the connections too
	idle := w.openWaiting([]string{selected(2)}, partner, partner6)
	file := w.Manifests.Path("EgressRoute", "", "payments")
	route, err := os.ReadFile(file)
	w.must(errors.Join(err, os.Remove(file)))
	w.await(func() error {
		if left := w.establishedAtTheVIP(); left != "" {
			return fmt.Errorf("the gateway has not swept the route's connections:\n%s", left)
		}
		return nil
	})
	younger := regexp.MustCompile(`(?m)^( *)name: payments$`).ReplaceAll(route, []byte("$0\n${1}creationTimestamp: \"2020-01-01T00:00:00Z\""))
	for _, dir := range []string{w.Manifests.Dir, agents} {
		w.must(errors.Join(os.WriteFile(agents+".next", younger, 0o644), os.Rename(agents+".next", filepath.Join(dir, filepath.Base(file)))))
	}
	w.hearsThePartner(idle)
}

// The manifest is missing for a moment on the gateway's host, and the agent notices nothing.
func TestAWaitingConnectionOutlastsAnAbsenceThatOnlyTheGatewaySees(t *testing.T) {
	t.Parallel()
	w := prepareFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}}, families)
	agents := filepath.Join(t.TempDir(), "manifests")
	w.must(os.CopyFS(agents, os.DirFS(w.Manifests.Dir)))
	_, err := w.StartGateway(1)
	w.must(err)
	w.await(w.ready(lab.Gateway, 1))
	_, err = w.StartAgent(2, "--source", "dir:"+agents)
	w.must(err)
	w.await(w.ready(lab.Agent, 2))
	for _, f := range families {
		w.seenEventually(selected(2), f.partner, f.vip)
	}
	idle := w.openWaiting([]string{selected(2)}, partner, partner6)
	conns := []net.Conn{idle[0].client, idle[len(idle)-1].client}
	file, away := w.Manifests.Path("EgressRoute", "", "payments"), filepath.Join(w.Options.Dir, "away")
	for range 2 { // the prompts that follow the gateway's start can restore the connections once
		w.must(os.Rename(file, away))
		w.gatewaysHave(conns, 0, 1)
		w.must(os.Rename(away, file))
		w.gatewaysHave(conns, len(conns), 1)
		w.hearsThePartner(idle)
	}
}

// The manifest is missing on the holder's host. Meanwhile that gateway hands the VIP over, and restarts.
func TestAWaitingConnectionOutlastsAnAbsenceAndAMove(t *testing.T) {
	t.Parallel()
	w := prepareFor(t, lab.Options{IPv4Only: true}, families[:1])
	own := filepath.Join(t.TempDir(), "manifests")
	w.must(os.CopyFS(own, os.DirFS(w.Manifests.Dir)))
	startFirst := func() {
		_, err := w.StartGateway(1, "--source", "dir:"+own)
		w.must(err)
	}
	startFirst()
	for j := 2; j <= 3; j++ {
		_, err := w.StartGateway(j)
		w.must(err)
	}
	_, err := w.StartAgent(2)
	w.must(err)
	w.await(w.ready(lab.Agent, 2))
	moveTo := func(j int) {
		w.await(func() (err error) {
			if holder := w.holder(); holder != j {
				_, err = w.handOver(holder, "--to", lab.NodeName(j))
			}
			return err
		})
	}
	moveTo(1)
	w.seenEventually(selected(2), partner, theVIP)
	idle := w.openWaiting([]string{selected(2)}, partner)
	conns := []net.Conn{idle[0].client}
	file, away := filepath.Join(own, filepath.Base(w.Manifests.Path("EgressRoute", "", "payments"))), filepath.Join(w.Options.Dir, "away")
	for _, restart := range []bool{false, true} {
		moveTo(1)
		w.gatewaysHave(conns, 1, 1, 2, 3)
		w.must(os.Rename(file, away))
		w.gatewaysHave(conns, 0, 1, 2, 3)
		moveTo(3)
		if restart {
			w.must(w.gateway(1).Stop())
			startFirst()
			w.await(w.ready(lab.Gateway, 1))
		}
		w.must(os.Rename(away, file))
		w.gatewaysHave(conns, 1, 3)
		w.hearsThePartner(idle)
	}
}

// SNAT gives the second pod's connection another port. After the route's return, that connection sends first.
func TestConnectionsWithOneSourcePortOutlastTheReturnOfTheirRoute(t *testing.T) {
	t.Parallel()
	repeats(t, "./gateway/sweep TestAHolderRestoresTheRemappedConnectionsOfARouteThatReturns")
	w := prepareFor(t, lab.Options{}, families)
	// Without another route, the VIP's connections would end at once.
	w.must(w.Manifests.WriteRoute("other", fmt.Sprintf("{vips: [%s, '%s'], namespaceSelector: {}, destinations: [{cidr: 198.18.0.0/24}, {cidr: '2001:db8:ffff::/64'}]}", theVIP, theVIP6)))
	w.begin()
	var conns []net.Conn
	for i, f := range families {
		for j := 1; j <= 2; j++ {
			w.seenEventually(selected(j), f.partner, f.vip)
			w.in(selected(j), func() error {
				c, err := net.DialTCP("tcp", &net.TCPAddr{Port: 12345 + i}, net.TCPAddrFromAddrPort(tcpTo(f.partner)))
				if err == nil {
					t.Cleanup(func() { c.Close() })
					conns = append(conns, c)
				}
				return err
			})
		}
	}
	w.gatewaysHave(conns, len(conns), w.Options.GatewayNodes...)
	file, away := w.Manifests.Path("EgressRoute", "", "payments"), filepath.Join(w.Options.Dir, "away")
	w.must(os.Rename(file, away))
	w.gatewaysHave(conns, 0, w.Options.GatewayNodes...)
	w.must(os.Rename(away, file))
	for _, c := range slices.Backward(conns) {
		w.must(c.SetDeadline(time.Now().Add(await.Limit)))
		w.transfer(c, c, 1000)
	}
	w.gatewaysHave(conns, len(conns), w.Options.GatewayNodes...)
}

func TestAStandbyThatSeesARouteReturnLateGetsItsConnections(t *testing.T) {
	t.Parallel()
	repeats(t, "./gateway/replication TestAStandbyAsksAgainForWhatTheHolderKeeps")
	w := newWorld(t, lab.Options{Everyday: true})
	w.must(w.Manifests.WriteRoute("other", poolSpec([]netip.Addr{theVIP}, "")))
	w.must(w.Annotate(unselected(1), "other"))
	w.begin()
	late := others(w.Options.GatewayNodes, w.holder())[0]
	view := filepath.Join(t.TempDir(), "manifests")
	w.must(errors.Join(os.CopyFS(view, os.DirFS(w.Manifests.Dir)), w.gateway(late).Stop()))
	_, err := w.StartGateway(late, "--source", "dir:"+view)
	w.must(err)
	w.awaitReady()
	open := func(pod string) []net.Conn {
		w.seenEventually(pod, partner, theVIP)
		c, err := w.Dial(pod, tcpTo(partner), 0)
		w.must(err)
		t.Cleanup(func() { c.Close() })
		return []net.Conn{c}
	}
	earlier := open(selected(1))
	w.gatewaysHave(earlier, 1, late)
	file, away := filepath.Join(view, "egressroute-payments.yaml"), view+".away"
	w.must(os.Rename(file, away))
	w.gatewaysHave(earlier, 0, late)
	missed := open(selected(1))
	w.gatewaysHave(open(unselected(1)), 1, late) // the stream has passed the missed connection
	w.must(os.Rename(away, file))
	w.gatewaysHave(missed, 1, late)
}

// The restarted agent cannot know which route has admitted which connection.
func TestADeletionResetsOnlyItsOwnConnectionsAfterTheAgentHasForgottenThem(t *testing.T) {
	w := longLeakTest(t)
	w.payAs(theVIP, theVIP6)
	w.createRoute(noTimestamp)
	w.must(w.Annotate(selected(2), "public,payments"))
	w.runAgent()
	w.isSteered(selected(2))
	w.dropNotices() // their prompts would end the connections too
	var orphans []waiting
	for _, f := range families {
		w.seenEventually(selected(2), f.partner, f.vip)
		orphans = append(orphans, w.openWaiting([]string{selected(2)}, f.public)...)
	}
	bystanders := w.openWaiting([]string{selected(2)}, partner, partner6)
	w.must(w.agent(2).Stop())
	w.must(os.Remove(filepath.Join(w.StateDir(lab.Agent, 2), "agent-view.json")))
	elsewhere := fmt.Sprintf("vips: [%s, '%s']\nnamespaceSelector: {}\ndestinations: [{cidr: 198.18.0.0/24}, {cidr: '2001:db8:ffff::/64'}]", theVIP, theVIP6)
	w.must(errors.Join(w.Manifests.WriteRoute("public", elsewhere), w.Manifests.WriteRoute("payments", elsewhere)))
	w.runAgent()
	w.deleteRoute()
	for _, c := range orphans {
		w.must(c.client.SetReadDeadline(time.Now().Add(await.Limit)))
		if _, err := c.client.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s ends with %v, and not with a reset", c, err)
		}
	}
	w.hearsThePartner(bystanders)
}

// The route loses a destination. The holder then loses all entries except those of kept.
func TestAConnectionThatOutlivesAnEditEndsOnlyWithTheHoldersEntry(t *testing.T) {
	t.Parallel()
	w := prepareFor(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}}, families)
	routeTo := func(to netip.Addr) {
		w.must(w.Manifests.WriteRoute("payments", fmt.Sprintf("{vips: [%s, '%s'], namespaceSelector: {}, destinations: [{cidr: %s/32}, {cidr: '%s/128'}]}", theVIP, theVIP6, to, lab.Twin(to))))
	}
	routeTo(lab.PublicAddr)
	w.begin()
	seenAs := func(flow net.Conn, source netip.Addr) {
		t.Helper()
		w.await(func() error {
			echo := make([]byte, 100)
			_, err := flow.Write([]byte("?"))
			w.must(errors.Join(err, flow.SetReadDeadline(time.Now().Add(time.Second))))
			if _, err = flow.Read(echo); err == nil && !bytes.HasPrefix(echo[1:], source.AsSlice()) {
				err = fmt.Errorf("the partner sees % x, want %s", echo[1:17], source)
			}
			return err
		})
	}
	var lost, kept []waiting
	var pings []*lab.Ping
	answered := func(p *lab.Ping) {
		t.Helper()
		since := time.Now()
		await.True(t, "a reply to the ping from "+p.Local().String(), func() bool { _, is := p.Report().NextReply(since); return is })
	}
	lostFlows, keptFlows := map[net.Conn]netip.Addr{}, map[net.Conn]netip.Addr{} // with their sources in the end
	for j := 1; j <= 2; j++ {
		for _, f := range families {
			w.seenEventually(selected(j), f.public, f.vip)
			both := w.openWaiting([]string{selected(j), selected(j)}, f.public)
			lost, kept = append(lost, both[0]), append(kept, both[1])
			open := func() (flow net.Conn) {
				w.in(selected(j), func() (err error) {
					flow, err = net.Dial("udp", netip.AddrPortFrom(f.public, lab.UDPPort).String())
					return err
				})
				t.Cleanup(func() { flow.Close() })
				seenAs(flow, f.vip)
				return flow
			}
			lostFlows[open()], keptFlows[open()] = f.node(j), f.vip
		}
		ping, err := w.StartPing(selected(j), 7, lab.PublicAddr, 100*time.Millisecond)
		w.must(err)
		t.Cleanup(func() { ping.Stop() })
		answered(ping)
		pings = append(pings, ping)
	}
	routeTo(partner)
	w.seenEventually(selected(1), partner, theVIP, w.NodeIP(1))
	w.seenEventually(selected(2), lab.PublicAddr, lab.OutsideAddr(2), theVIP)
	forget := func(c net.Conn) {
		from := netip.MustParseAddrPort(c.LocalAddr().String())
		w.sh("n1", "conntrack -D --zone %d -p %s -s %s --sport %d", gatewayZone, c.LocalAddr().Network(), from.Addr(), from.Port())
	}
	for flow := range lostFlows {
		forget(flow)
	}
	for _, c := range lost {
		forget(c.client)
	}
	w.sh("n1", "conntrack -D --zone %d -p icmp", gatewayZone)
	for flow, source := range lostFlows {
		seenAs(flow, source)
	}
	for _, ping := range pings {
		answered(ping)
	}
	for _, c := range lost {
		w.must(c.client.SetReadDeadline(time.Now().Add(await.Limit)))
		if _, err := c.client.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("%s ends with %v, and not with a reset", c, err)
		}
	}
	w.hearsThePartner(kept)
	for flow, source := range keptFlows {
		seenAs(flow, source)
	}
}
