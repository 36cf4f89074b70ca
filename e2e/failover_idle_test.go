package e2e

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/steer/nodeprobe"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// waiting is a connection without keepalives that waits for the partner.
type waiting struct {
	from           string // the client's host
	client, server *net.TCPConn
}

func (c waiting) String() string {
	return fmt.Sprintf("the connection of %s to %s", c.from, c.server.LocalAddr())
}

// is reports whether an entry on any host belongs to the connection. Each connection has its own port at the partner.
func (c waiting) is(e *conntrack.Entry) bool {
	return e.Original.Protocol == unix.IPPROTO_TCP && netip.AddrPortFrom(e.Original.Dst, e.Original.DstPort).String() == c.server.LocalAddr().String()
}

// openWaiting opens a connection from each host to each address of the partner.
func (w *world) openWaiting(hosts []string, partners ...netip.Addr) (all []waiting) {
	w.t.Helper()
	for _, to := range partners {
		for _, from := range hosts {
			var listener *net.TCPListener
			w.in(lab.PartnerHost, func() (err error) {
				listener, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(to, 0)))
				return err
			})
			w.t.Cleanup(func() { _ = listener.Close() }) // until then, no other connection gets the port
			client, err := w.Dial(from, netip.MustParseAddrPort(listener.Addr().String()), await.Limit)
			w.must(err)
			server, err := listener.AcceptTCP()
			w.must(err)
			w.t.Cleanup(func() { _, _ = client.Close(), server.Close() })
			w.must(errors.Join(client.SetKeepAlive(false), server.SetKeepAlive(false)))
			all = append(all, waiting{from, client, server})
		}
	}
	return all
}

// podsAndGuests gives the selected pod of each node a guest behind its own NAT, and returns the names of both kinds.
func (w *world) podsAndGuests() (pods, guests []string) {
	w.t.Helper()
	for j := 1; j <= w.Options.Nodes; j++ {
		guest, err := w.AddGuest(selected(j))
		w.must(err)
		pods = append(pods, selected(j))
		guests = append(guests, guest)
	}
	return pods, guests
}

// watchTimeouts gives the partner a stateful firewall. It also lowers conntrack's short timeouts on the nodes, so that
// the programs correct them every few seconds.
func (w *world) watchTimeouts() {
	w.t.Helper()
	_, err := w.Exec(lab.Router, "nft", "table inet stateful { chain forward { type filter hook forward priority 0; meta l4proto tcp ct state invalid drop; }; }")
	w.must(err)
	for j := 1; j <= w.Options.Nodes; j++ {
		_, err := w.Exec(lab.NodeName(j), "sysctl", "-w", "net.netfilter.nf_conntrack_tcp_timeout_max_retrans=25", "net.netfilter.nf_conntrack_tcp_timeout_unacknowledged=25")
		w.must(err)
	}
}

func (w *world) openEntries(host string) (entries []conntrack.Entry) {
	w.t.Helper()
	w.in(host, func() (err error) {
		entries, err = conntrack.Dump(conntrack.Mark{}, (*conntrack.Entry).Open)
		return err
	})
	return entries
}

// keeps waits until the host has an entry of each connection, and none with a short timeout.
func (w *world) keeps(host string, connections []waiting) {
	w.t.Helper()
	w.await(func() error {
		entries := w.openEntries(host)
		for _, c := range connections {
			own := slices.DeleteFunc(slices.Clone(entries), func(e conntrack.Entry) bool { return !c.is(&e) })
			if len(own) == 0 {
				return fmt.Errorf("%s has lost %s", host, c)
			}
			for _, e := range own {
				if e.Timeout < time.Hour {
					return fmt.Errorf("%s keeps %s for only %s", host, c, e.Timeout)
				}
			}
		}
		return nil
	})
}

// replicated returns an error if a gateway among the nodes lacks one of the connections.
func (w *world) replicated(connections []waiting, nodes []int) error {
	for _, j := range nodes {
		entries := w.openEntries(lab.NodeName(j))
		for _, c := range connections {
			if !slices.ContainsFunc(entries, func(e conntrack.Entry) bool { return e.Zone == gatewayZone && c.is(&e) }) {
				return fmt.Errorf("%s is not replicated to n%d", c, j)
			}
		}
	}
	return nil
}

// stillWait demands that every conntrack on the path lets the connections wait for days, and that the partner's data
// then arrives.
func (w *world) stillWait(connections []waiting) {
	w.t.Helper()
	w.keeps(lab.Router, connections)
	for _, j := range w.Options.GatewayNodes {
		w.keeps(lab.NodeName(j), connections)
	}
	for j := 1; j <= w.Options.Nodes; j++ {
		w.keeps(selected(j), slices.DeleteFunc(slices.Clone(connections), func(c waiting) bool { return c.from != selected(j)+"-guest" }))
	}
	for _, c := range connections {
		_, err := c.server.Write([]byte("!"))
		if err == nil {
			w.must(c.client.SetReadDeadline(time.Now().Add(await.Limit)))
			_, err = c.client.Read(make([]byte, 1))
		}
		if err != nil {
			w.t.Fatalf("%s has ended: %v", c, err)
		}
	}
}

// dropNotices keeps the notices of failovers from the agents, until pass is called. A lab's first holder sends some too.
func (w *world) dropNotices() (pass func()) {
	w.t.Helper()
	onEachNode := func(command string) {
		for j := 1; j <= w.Options.Nodes; j++ {
			_, err := w.Exec(lab.NodeName(j), "nft", command)
			w.must(err)
		}
	}
	onEachNode(fmt.Sprintf("table inet notices { chain input { type filter hook input priority -10; icmp id %[1]d drop; icmpv6 id %[1]d drop; }; }", nodeprobe.NoticeID))
	return func() { onEachNode("flush table inet notices") }
}

// prompts lets the partner speak on the connections, and returns a function that counts the prompts of each since then.
func (w *world) prompts(connections []waiting) func() []uint32 {
	w.t.Helper()
	received := func(c waiting) uint32 {
		raw, err := c.client.SyscallConn()
		w.must(err)
		var info *unix.TCPInfo
		w.must(raw.Control(func(fd uintptr) { info, err = unix.GetsockoptTCPInfo(int(fd), unix.IPPROTO_TCP, unix.TCP_INFO) }))
		w.must(err)
		return info.Segs_in - info.Data_segs_in
	}
	counts := make([]uint32, len(connections))
	for i, c := range connections {
		w.transfer(c.server, c.client, 1)
		counts[i] = received(c)
	}
	return func() []uint32 {
		since := make([]uint32, len(connections))
		for i, c := range connections {
			since[i] = received(c) - counts[i]
		}
		return since
	}
}

// arePrompted waits until each of the connections has had n prompts after an event.
func (w *world) arePrompted(connections []waiting, n uint32, event func()) {
	w.t.Helper()
	count := w.prompts(connections)
	event()
	w.await(func() error {
		for i, got := range count() {
			if got < n {
				return fmt.Errorf("%s has had %d prompts, want %d", connections[i], got, n)
			}
		}
		return nil
	})
}

// restartAgents calls meanwhile for each node while its agent is down.
func (w *world) restartAgents(meanwhile func(j int)) {
	w.t.Helper()
	for j := 1; j <= w.Options.Nodes; j++ {
		agent, err := w.Program(lab.Agent, j)
		w.must(err)
		w.must(agent.Stop())
		meanwhile(j)
		_, err = w.StartAgent(j)
		w.must(err)
	}
	w.awaitReady()
}

func (w *world) aliveFile(j int) string {
	return filepath.Join(w.StateDir(lab.Agent, j), "agent-alive.json")
}

// awaitCatchUp waits until each agent has acted on the notices that came before its start. It touches its file only then.
func (w *world) awaitCatchUp() {
	w.t.Helper()
	now := time.Now()
	for j := 1; j <= w.Options.Nodes; j++ {
		w.await(func() error {
			alive, err := os.Stat(w.aliveFile(j))
			if err == nil && !alive.ModTime().After(now) {
				return fmt.Errorf("the agent on n%d has not caught up on the notices", j)
			}
			return err
		})
	}
}

func (w *world) forget(j int, match func(*conntrack.Entry) bool) {
	w.t.Helper()
	w.in(lab.NodeName(j), func() error {
		_, err := conntrack.Forget(conntrack.Mark{}, match)
		return err
	})
}

func TestIdleConnectionsOutliveRestartsAndFailovers(t *testing.T) {
	t.Parallel()
	failovers := variants(1, []int{2, 5})
	idleConnections(t, families[0], slices.Max(failovers))
}

func TestIdleConnectionsOverIPv6OutliveRestartsAndFailovers(t *testing.T) {
	t.Parallel()
	for _, s := range variants(0, families[1:]) {
		idleConnections(t, s, 5)
	}
}

func idleConnections(t *testing.T, s side, failovers int) {
	w := prepareFor(t, lab.Options{Everyday: true}, []side{s})
	nodes := w.Options.GatewayNodes
	w.watchTimeouts()
	for _, j := range nodes { // as if an earlier release had prompted twice already
		_, err := w.Exec(lab.NodeName(j), "sysctl", "-w", "net.netfilter.nf_conntrack_tcp_max_retrans=1")
		w.must(err)
	}
	pods, guests := w.podsAndGuests()
	passNotices := w.dropNotices()
	w.begin()
	for _, pod := range pods {
		w.seenEventually(pod, s.partner, s.vip)
	}
	hosts := slices.Concat(pods, guests)
	idle := w.openWaiting(hosts, s.partner)
	for i, c := range w.openWaiting(hosts, s.partner) {
		j := i%len(pods) + 1
		before := w.beside(j).PacketsIn
		w.await(func() error {
			for range 50 {
				w.transfer(c.client, c.server, 100)
				w.transfer(c.server, c.client, 100)
			}
			if w.beside(j).PacketsIn < before+10 {
				return fmt.Errorf("%s does not use the fast path", c)
			}
			return nil
		})
		idle = append(idle, c)
	}
	active := w.openWaiting(hosts, s.partner)

	t.Log("an agent that was down for long cannot rule out a failover")
	w.arePrompted(active, 1, func() {
		w.restartAgents(func(j int) {
			w.must(os.Chtimes(w.aliveFile(j), time.Time{}, time.Now().Add(-time.Hour)))
		})
	})
	w.keeps(lab.NodeName(w.holder()), idle)
	passNotices()

	restartLongAfter := func() {
		w.restartAgents(func(j int) {
			w.forget(j, func(e *conntrack.Entry) bool { return e.Original.ICMPID != 0 }) // the last failover is long past
		})
	}
	for i := range failovers {
		t.Log("failover", i+1)
		if i > 0 { // a late prompt for the last failover would use up one of the two that a connection gets
			restartLongAfter()
		}
		holder := w.holder()
		rest := others(nodes, holder)
		young := w.openWaiting(hosts, s.partner)
		w.await(func() error { return w.replicated(young, rest) })
		for _, j := range rest { // as if the holder had not replicated them
			w.forget(j, func(e *conntrack.Entry) bool {
				return e.Zone == gatewayZone && slices.ContainsFunc(young, func(c waiting) bool { return c.is(e) })
			})
		}
		w.arePrompted(active, 2, func() { w.must(w.gateway(holder).Kill()) })
		idle = append(idle, young...)
		w.await(func() error { return w.replicated(young, rest) })
		w.roll(nil, holder)
		w.agree(nodes)
		w.roll(nil, w.holder()) // a handover
		w.agree(nodes)
		w.restartAgents(func(int) {})
	}
	w.stillWait(idle)

	restartLongAfter() // the running agents began soon after a failover, and may be about to prompt for it
	count := w.prompts(active)
	restartLongAfter()
	w.awaitCatchUp()
	if most := slices.Max(count()); most > 0 {
		t.Errorf("restarts without a failover have prompted a connection %d times", most)
	}
	w.noLeak()
}
