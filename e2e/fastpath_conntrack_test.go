package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// bothEnds opens a connection from a pod to the partner, and returns its two ends.
func (w *world) bothEnds(pod string) (client, server *net.TCPConn) {
	w.t.Helper()
	ns, err := w.Namespace(lab.PartnerHost)
	w.must(err)
	var l *net.TCPListener
	w.must(ns.Do(func() error {
		l, err = net.ListenTCP("tcp", net.TCPAddrFromAddrPort(netip.AddrPortFrom(partner, 0)))
		return err
	}))
	defer l.Close()
	client, err = w.Dial(pod, netip.MustParseAddrPort(l.Addr().String()), 0)
	w.must(err)
	server, err = l.AcceptTCP()
	w.must(err)
	w.t.Cleanup(func() { _, _ = client.Close(), server.Close() })
	w.must(errors.Join(client.SetKeepAlive(false), server.SetKeepAlive(false)))
	return client, server
}

// transfer sends size bytes from one end of a connection, and reads them at the other.
func (w *world) transfer(from, to net.Conn, size int) {
	w.t.Helper()
	sent, buf := make(chan error, 1), make([]byte, min(size, 1<<20))
	go func() {
		var err error
		for left, zeros := size, make([]byte, len(buf)); left > 0 && err == nil; left -= len(zeros) {
			_, err = from.Write(zeros)
		}
		sent <- err
	}()
	for left := size; left > 0; left -= len(buf) {
		_, err := io.ReadFull(to, buf)
		w.must(err)
	}
	w.must(await.From(w.t, sent))
}

// converse exchanges requests and answers until the connection uses the fast path on n2 and on the gateway of n1.
func (w *world) converse(client, server net.Conn) {
	w.t.Helper()
	node, gateway := w.beside(2).PacketsIn, w.besideAt(1).PacketsIn
	w.await(func() error {
		for range 20 {
			w.transfer(client, server, 100)
			w.transfer(server, client, 100)
		}
		if w.beside(2).PacketsIn < node+10 || w.besideAt(1).PacketsIn < gateway+10 {
			return errors.New("the connection does not use the fast path")
		}
		return nil
	})
}

// entryOf returns a node's conntrack entry of a connection, or the zero Entry.
func (w *world) entryOf(j int, client net.Conn) (e conntrack.Entry) {
	w.t.Helper()
	ns, err := w.Namespace(lab.NodeName(j))
	w.must(err)
	w.must(ns.Do(func() error {
		_, err := conntrack.Dump(conntrack.Mark{}, func(found *conntrack.Entry) bool {
			if netip.AddrPortFrom(found.Original.Src, found.Original.SrcPort).String() == client.LocalAddr().String() {
				e = *found
			}
			return false
		})
		return err
	}))
	return e
}

// Conntrack sees a segment, misses its ACK, and gives the connection the short timeout of unacknowledged data.
func TestAnIdleConnectionOutlivesTheFastPath(t *testing.T) {
	t.Parallel()
	w := newWorld(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, AgentArgs: fastPath, GatewayArgs: slices.Concat(unhurried, fastPath)})
	for j := 1; j <= 2; j++ { // the lower of the two short timeouts sets the pace of the corrections
		_, err := w.Exec(lab.NodeName(j), "sysctl", "-w", "net.netfilter.nf_conntrack_tcp_timeout_max_retrans=5")
		w.must(err)
	}
	w.must(w.StartAll())
	w.awaitReady()
	w.seenEventually(selected(2), partner, theVIP)
	// Which packets conntrack sees depends on timing, so the test sets the resulting timeout itself.
	shorten := func(j int, c net.Conn) {
		e := w.entryOf(j, c)
		ns, err := w.Namespace(lab.NodeName(j))
		w.must(err)
		w.must(ns.Do(func() error {
			return conntrack.Update(conntrack.Entry{Original: e.Original, Zone: e.Zone, Timeout: 200 * time.Second})
		}))
	}
	prolonged := func(j int, c net.Conn) {
		t.Helper()
		w.await(func() error {
			if e := w.entryOf(j, c); e.Timeout < time.Hour {
				return fmt.Errorf("n%d keeps the idle connection for %s", j, e.Timeout)
			}
			return nil
		})
	}
	idle, idleServer := w.bothEnds(selected(2))
	w.converse(idle, idleServer)
	reset, resetServer := w.bothEnds(selected(2))
	w.converse(reset, resetServer)
	w.must(errors.Join(resetServer.SetLinger(0), resetServer.Close()))
	if _, err := reset.Read(make([]byte, 1)); !errors.Is(err, syscall.ECONNRESET) {
		t.Fatalf("the pod reads %v, want a reset", err)
	}
	for j := 1; j <= 2; j++ {
		for range 2 { // the second pass began after the RST
			shorten(j, idle)
			prolonged(j, idle)
		}
		if e := w.entryOf(j, reset); e.Timeout > 5*time.Minute {
			t.Errorf("n%d keeps a connection that was reset for %s", j, e.Timeout)
		}
	}

	w.must(w.agent(2).Kill())
	shorten(2, idle)
	_, err := w.StartAgent(2)
	w.must(err)
	prolonged(2, idle)
	w.transfer(idleServer, idle, 1)
}

// Conntrack calls an RST invalid that lies 2 to 4 GiB after the last ACK that it followed.
func TestAnRSTArrivesAfterGigabytesOnTheFastPath(t *testing.T) {
	t.Parallel()
	w := start(t, lab.Options{Nodes: 2, GatewayNodes: []int{1}, AgentArgs: fastPath, GatewayArgs: slices.Concat(unhurried, fastPath)})
	w.seenEventually(selected(2), partner, theVIP)
	client, server := w.bothEnds(selected(2))
	w.converse(client, server)
	// Once the leases are over, conntrack sees an exchange inside its window, and records the ACKs again.
	w.await(func() error {
		if n := w.beside(2).Flows + w.besideAt(1).Flows; n > 0 {
			return fmt.Errorf("%d flows have a lease", n)
		}
		return nil
	})
	w.converse(client, server)
	w.transfer(server, client, 2200<<20)
	w.transfer(client, server, 1)
	refused := func() uint64 {
		return w.status(lab.Gateway, 1).Dropped["refused_unmatched"].Packets + w.status(lab.Agent, 2).Dropped["refused_unmatched"].Packets
	}
	before, read := refused(), make(chan error, 1)
	w.must(errors.Join(server.SetLinger(0), server.Close()))
	go func() {
		_, err := client.Read(make([]byte, 1))
		read <- err
	}()
	w.await(func() error {
		if len(read) == 0 && refused() == before {
			return errors.New("the RST has neither arrived nor been dropped")
		}
		return nil
	})
	if refused() != before {
		t.Fatal("the RST was dropped")
	}
	if err := await.From(t, read); !errors.Is(err, syscall.ECONNRESET) {
		t.Errorf("the pod reads %v, want a reset", err)
	}
}
