package e2e

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
)

// While replication is cut, every connection is like one that a killed holder's kernel has made before its lease ended.
func TestRequestsOnUnreplicatedConnectionsAreAnsweredOrReset(t *testing.T) {
	t.Parallel()
	w := startFor(t, lab.Options{}, families)
	const port, nodePort = 7008, 30500 // SNAT never keeps a NodePort
	in := func(host string, do func() error) {
		t.Helper()
		ns, err := w.Namespace(host)
		w.must(err)
		w.must(ns.Do(do))
	}
	for i, s := range variants(1, families) {
		to := net.TCPAddrFromAddrPort(netip.AddrPortFrom(s.partner, port))
		var listener *net.TCPListener
		in(lab.PartnerHost, func() (err error) {
			listener, err = net.ListenTCP("tcp", to)
			return err
		})
		defer listener.Close()
		type request struct {
			client, server net.Conn
			want           error
		}
		w.must(w.CutReplication())
		var requests []request
		holder := 0
		for j := 1; j <= w.Options.Nodes; j++ { // the nodes of the old holder, of the new one, and of neither
			w.seenEventually(selected(j), s.partner, s.vip)
			if status := w.status(lab.Gateway, j); status.VIP(s.vip).Held {
				holder = j
			}
			for from, want := range map[int]error{20000 + 10*i + j: nil, nodePort + 10*i + j: syscall.ECONNRESET} {
				r := request{want: want}
				in(selected(j), func() (err error) {
					if r.client, err = net.DialTCP("tcp", &net.TCPAddr{Port: from}, to); err == nil {
						r.server, err = listener.Accept()
					}
					return err
				})
				defer r.client.Close()
				defer r.server.Close()
				w.must(r.client.(*net.TCPConn).SetKeepAlive(false))
				requests = append(requests, r)
			}
		}
		away, err := w.Program(lab.Agent, holder) // misses the notices
		w.must(err)
		w.must(away.Stop())
		w.must(w.gateway(holder).Kill())
		rest := others(w.Options.GatewayNodes, holder)
		w.await(func() error {
			if status := w.status(lab.Gateway, rest[0]); status.VIP(s.vip).Holder == lab.NodeName(holder) {
				return errors.New("the lease has not ended")
			}
			return nil
		})
		for _, r := range requests {
			_, err := r.server.Write([]byte("!"))
			w.must(err)
		}
		requests = slices.Concat(requests[2*holder:], requests[:2*holder]) // those of the old holder's node come last
		for n, r := range requests {
			if n == len(requests)-2 {
				time.Sleep(2 * time.Second) // the agent's downtime
				_, err := w.StartAgent(holder)
				w.must(err)
			}
			var got error
			w.await(func() error {
				w.must(r.client.SetReadDeadline(time.Now().Add(pace)))
				if _, got = r.client.Read(make([]byte, 1)); errors.Is(got, os.ErrDeadlineExceeded) {
					return fmt.Errorf("the connection from %s hangs", r.client.LocalAddr())
				}
				return nil
			})
			if !errors.Is(got, r.want) {
				t.Errorf("the connection from %s ends with %v, want %v", r.client.LocalAddr(), got, r.want)
			}
		}
		w.must(w.Heal())
		w.roll(nil, holder)
	}
	w.noLeak()
}
