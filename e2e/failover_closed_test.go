package e2e

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

// gatewaysHave waits until each of the nodes' gateways has so many of the connections.
func (w *world) gatewaysHave(conns []net.Conn, want int, nodes ...int) {
	w.t.Helper()
	for _, j := range nodes {
		w.await(func() error {
			var found []conntrack.Entry
			w.in(lab.NodeName(j), func() (err error) {
				found, err = conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
					from := netip.AddrPortFrom(e.Original.Src, e.Original.SrcPort).String()
					return e.Zone == gatewayZone && slices.ContainsFunc(conns, func(c net.Conn) bool { return c.LocalAddr().String() == from })
				})
				return err
			})
			if len(found) != want {
				return fmt.Errorf("n%d has %d of the connections, want %d", j, len(found), want)
			}
			return nil
		})
	}
}

// The holder's replication is cut before the pods close their connections, so the standbys never hear of that.
func TestConnectionsThatEndJustBeforeACrashDoNotLiveOn(t *testing.T) {
	t.Parallel()
	repeats(t, "./agent/holders TestOnlyAConnectionThatTwoRoundsFindIsForgotten")
	t.Run("on the link", func(t *testing.T) { endJustBeforeACrash(t, lab.Options{Everyday: true}, families[0]) })
	for _, f := range families {
		t.Run("behind a router/"+f.name, func(t *testing.T) { endJustBeforeACrash(t, lab.Options{Everyday: true, Routed: true}, f) })
	}
}

func endJustBeforeACrash(t *testing.T, o lab.Options, f side) {
	w := startPlain(t, o, []side{f})
	holder := w.holderOf(f.vip)
	standbys := others(w.Options.GatewayNodes, holder)
	var ended, living []net.Conn
	for j := 1; j <= w.Options.Nodes; j++ {
		w.seenEventually(selected(j), f.partner, f.vip)
		for i := range 4 {
			c, err := w.Dial(selected(j), tcpTo(w.dialled(j, f.partner)), 0)
			w.must(err)
			t.Cleanup(func() { c.Close() })
			w.must(c.SetKeepAlive(false))
			w.transfer(c, c, 1000)
			if i == 0 {
				living = append(living, c)
				continue
			}
			if i > 1 {
				w.must(c.SetLinger(0)) // a reset
			}
			ended = append(ended, c)
		}
	}
	w.gatewaysHave(slices.Concat(ended, living), len(ended)+len(living), standbys...)
	w.nft(lab.NodeName(holder), "table inet cut { chain output { type filter hook output priority 0; tcp sport 7965 drop; tcp dport 7965 drop; }; }")
	for i, c := range ended {
		w.must(c.Close())
		if i%3 == 2 { // the node's entry has expired too
			_, err := w.Exec(lab.NodeName(1+i/3), "conntrack", "-D", "-p", "tcp", "--zone", "0", "--sport", fmt.Sprint(c.LocalAddr().(*net.TCPAddr).Port))
			w.must(err)
		}
	}
	for j := 1; j <= w.Options.Nodes; j++ {
		await.True(t, "the partner has closed too", func() bool {
			sockets, err := w.Exec(selected(j), "ss", "-Htn", "state", "fin-wait-1", "state", "fin-wait-2")
			return err == nil && strings.TrimSpace(sockets) == ""
		})
	}
	w.gatewaysHave(ended, len(ended), standbys...)
	w.must(w.gateway(holder).Kill())
	w.gatewaysHave(ended, 0, standbys...)
	w.gatewaysHave(living, len(living), standbys...)
	for _, c := range living {
		w.transfer(c, c, 1000)
	}
	w.noLeak()
}
