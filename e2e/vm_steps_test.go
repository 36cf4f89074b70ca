//go:build vm

package e2e

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/doctor"
)

// emulatedPace is that of clients in the virtual machine, where each packet is expensive.
const emulatedPace = 100 * time.Millisecond

// tour is a lab with three gateways, in which one TCP connection from each node and in each family must survive every
// step.
type tour struct {
	*world
	sides   []side
	streams []*lab.Stream
}

// beginTour starts the programs of a prepared lab, and the connections.
func beginTour(w *world, sides []side) *tour {
	w.t.Helper()
	w.begin()
	var err error
	w.arp, err = w.WatchARP(emulatedPace)
	w.must(err)
	tr := &tour{world: w, sides: sides}
	for _, s := range sides {
		for j := 1; j <= w.Options.Nodes; j++ {
			w.sees(selected(j), s.partner, s.vip)
			stream, err := w.StartStream(selected(j), s.partner, emulatedPace)
			w.must(err)
			tr.streams = append(tr.streams, stream)
		}
	}
	tr.continues()
	return tr
}

// step runs a subtest, and ends the test if it fails.
func (tr *tour) step(name string, f func(tr *tour)) {
	tr.t.Helper()
	if !tr.t.Run(name, func(t *testing.T) {
		f(&tour{&world{Lab: tr.Lab, t: t, arp: tr.arp}, tr.sides, tr.streams})
	}) {
		tr.t.FailNow()
	}
}

// continues waits for a new reply on each connection, and checks the invariants.
func (tr *tour) continues() {
	tr.t.Helper()
	after := time.Now()
	for _, s := range tr.streams {
		tr.await(func() error {
			if err := s.Broken(); err != nil {
				tr.t.Fatalf("the connection from %s broke: %v", s.Local(), err)
			}
			if _, ok := s.Report().NextReply(after); !ok {
				return fmt.Errorf("the connection from %s has no reply", s.Local())
			}
			return nil
		})
	}
	tr.noLeak()
	tr.oneHolder()
}

// transfers sends 300 kB to the partner's echo and back, from the holder's node and from another.
func (tr *tour) transfers() {
	sent := make([]byte, 300_000)
	_, _ = rand.Read(sent)
	for _, s := range tr.sides {
		holder := tr.holderOf(s.vip)
		for _, j := range []int{holder, tr.Others(holder)[0]} {
			c, err := tr.Dial(selected(j), netip.AddrPortFrom(s.partner, lab.TCPPort), 0)
			tr.must(err)
			go func() { _, _ = c.Write(sent) }()
			r, got := bufio.NewReader(c), make([]byte, len(sent))
			if _, err = r.ReadString('\n'); err == nil {
				_, err = io.ReadFull(r, got)
			}
			if err != nil || !bytes.Equal(got, sent) {
				tr.t.Errorf("%s from n%d: the echo differs: %v", s.name, j, err)
			}
			_ = c.Close()
		}
	}
}

func (tr *tour) handsOver() {
	for _, s := range tr.sides {
		holder := tr.holderOf(s.vip)
		tr.await(func() error { _, err := tr.handOverOf(s.vip, holder); return err })
		tr.holderOf(s.vip, tr.Others(holder)...)
		tr.continues()
	}
}

// failsOver kills the holder of each VIP that has not moved yet.
func (tr *tour) failsOver() {
	moved := map[netip.Addr]bool{}
	for _, s := range tr.sides {
		if moved[s.vip] {
			continue
		}
		tr.allFollow()
		holder := tr.holderOf(s.vip)
		for _, v := range tr.status(lab.Gateway, holder).VIPs {
			moved[v.Addr] = v.Held
		}
		tr.must(tr.gateway(holder).Kill())
		tr.holderOf(s.vip, tr.Others(holder)...)
		tr.continues()
		tr.sees(selected(holder), s.partner, s.vip)
		tr.restartGateway(holder)
	}
}

// holderHangs stops each holder together with its agent, which would otherwise remove the address. Only the fence
// keeps the host from answering for the VIP.
func (tr *tour) holderHangs() {
	for _, s := range tr.sides {
		tr.allFollow()
		holder := tr.holderOf(s.vip)
		tr.must(tr.agent(holder).Pause())
		tr.must(tr.gateway(holder).Pause())
		successor := tr.holderOf(s.vip, tr.Others(holder)...)
		claimed := time.Now()
		tr.await(func() error {
			answers := 0
			for _, u := range tr.arp.Utterances(s.vip) {
				switch {
				case !u.Answer || u.Asked.Before(claimed):
				case u.Node == holder:
					tr.t.Fatalf("n%d hangs, and answers for %s after n%d claimed it", holder, s.vip, successor)
				default:
					answers++
				}
			}
			if answers < 5 {
				return fmt.Errorf("%d answers for %s", answers, s.vip)
			}
			return nil
		})
		if have, err := tr.Holders(s.vip); err != nil || !slices.Contains(have, holder) {
			tr.t.Errorf("%s is on %v, %v: n%d was silent without its fence", s.vip, have, err, holder)
		}
		tr.sees(selected(successor), s.partner, s.vip)
		tr.must(tr.gateway(holder).Continue())
		tr.must(tr.agent(holder).Continue())
		tr.continues()
	}
}

// diagnose returns the report of `doctor` on a node.
func (w *world) diagnose(j int, args ...string) doctor.Report {
	w.t.Helper()
	ns, err := w.Namespace(lab.NodeName(j))
	w.must(err)
	var r doctor.Report
	w.await(func() error {
		r, err = lab.Diagnosis(ns.Command(binary, append([]string{"doctor", "-o", "json"}, args...)...).Output())
		w.must(err)
		if len(r.Silent) > 0 {
			return fmt.Errorf("doctor has no answer from %v", r.Silent)
		}
		return nil
	})
	return r
}

func (tr *tour) isHealthy() {
	tr.allFollow()
	for _, f := range tr.diagnose(1).Findings {
		if tr.t.Logf("doctor: %+v", f); f.Severity == doctor.Error {
			tr.t.Fail()
		}
	}
}
