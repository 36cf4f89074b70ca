package e2e

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/e2e/lab"
)

// pooled is a running lab that tests use one after the other, as long as each leaves its hosts as they were.
type pooled struct {
	*lab.Lab
	free   func() // its prefix
	kind   lab.Options
	begun  *lab.Beginning
	holder int
	first  []lab.HostState
}

// mostIdle limits the labs that wait for a test: their heartbeats take processor time.
const mostIdle = 3

var idle struct {
	sync.Mutex
	labs []*pooled
}

// kinds are the options that several tests have in common. To look whether a lab is as it was costs a quarter of a
// new one.
var kinds = []lab.Options{
	{GatewayArgs: unhurried, Everyday: true},
	fourNodes,
}

// fourNodes have gateways on three: the fourth's pods lose nothing with any of them.
var fourNodes = lab.Options{Nodes: 4, GatewayNodes: []int{1, 2, 3}, GatewayArgs: unhurried, Everyday: true}

// common reports whether labs with these options are pooled.
func common(o lab.Options) bool {
	return slices.ContainsFunc(kinds, func(kind lab.Options) bool { return reflect.DeepEqual(kind, o) })
}

// borrow lends the test a pooled lab until its end.
func borrow(t *testing.T, kind lab.Options) *world {
	t.Helper()
	idle.Lock()
	var s *pooled
	if i := slices.IndexFunc(idle.labs, func(s *pooled) bool { return reflect.DeepEqual(s.kind, kind) }); i >= 0 {
		s = idle.labs[i]
		idle.labs = slices.Delete(idle.labs, i, i+1)
	}
	idle.Unlock()
	if s == nil {
		s = erect(t, kind)
	} else if err := s.Partner.ForgetRefused(); err != nil { // the last test has been judged
		t.Error(err)
	}
	t.Cleanup(func() {
		if t.Failed() {
			s.ReportFailure(t)
		}
		if t.Failed() || !s.isAsItWas(t) {
			s.remove(t)
			return
		}
		s.wait(t)
	})
	s.CheckInvariants(t)
	return &world{Lab: s.Lab, t: t}
}

// erect starts a lab and records the state of its hosts.
func erect(t *testing.T, kind lab.Options) *pooled {
	t.Helper()
	prefix, free := lab.TakePrefix("spe")
	o := kind
	o.Prefix, o.Binary = prefix, binary
	l, err := lab.Up(o)
	if err != nil {
		free()
		t.Fatal(err)
	}
	s := &pooled{Lab: l, free: free, kind: kind}
	well := false
	defer func() {
		if !well {
			s.ReportFailure(t)
			s.remove(t)
		}
	}()
	w := &world{Lab: l, t: t}
	w.prepare()
	w.must(w.StartAll())
	w.awaitReady()
	s.holder = w.holder()
	s.begun, err = l.Beginning()
	w.must(err)
	s.settle(w)
	s.first, err = s.state()
	w.must(err)
	well = true
	return s
}

// settle waits until all programs have brought the manifests to their kernels.
func (s *pooled) settle(w *world) {
	for j := 1; j <= w.Options.Nodes; j++ {
		w.seenEventually(selected(j), partner, theVIP)
	}
}

// incidental matches what may differ between equal hosts: the numbers that routes get in their order, and whether the
// socket that made a table is open.
var incidental = regexp.MustCompile(`\b\d+:\d+\b| # progname \w+|(?m)^\s*flags( owner)?\s*$`)

// onceSelected matches a gateway's route to a lab's unselected pod, which stays once a test has selected the pod.
var onceSelected = regexp.MustCompile(`^unicast \S+(\.11|0b) +encap .* table 5331 proto 83 `)

// alike returns a listing without what is incidental, and without the order in which tables, rules and routes were made. The
// first hand-over leaves a table for the next.
func alike(listing lab.Section) string {
	entry := "\n"
	if strings.HasPrefix(listing.Title, "nft ") {
		entry = "\ntable "
	}
	all := strings.Split("\n"+incidental.ReplaceAllString(listing.Text, ""), entry)
	slices.Sort(all)
	return strings.Join(slices.DeleteFunc(all, func(t string) bool { return strings.HasPrefix(t, "netdev sally_relay") || onceSelected.MatchString(t) }), entry)
}

func (s *pooled) state() ([]lab.HostState, error) {
	hosts := []string{lab.Router, lab.PartnerHost}
	for j := 1; j <= s.Options.Nodes; j++ {
		hosts = append(hosts, lab.NodeName(j))
	}
	all := make([]lab.HostState, len(hosts))
	var g errgroup.Group
	for i, host := range hosts {
		g.Go(func() (err error) {
			all[i], err = s.HostState(host)
			for k := range all[i] {
				all[i][k].Text = alike(all[i][k])
			}
			return err
		})
	}
	return all, g.Wait()
}

// isAsItWas restores the lab's pods, manifests and programs, and reports whether its hosts are as at the start.
func (s *pooled) isAsItWas(t *testing.T) bool {
	whole, err := s.Again(s.begun)
	if err != nil {
		t.Errorf("have the lab as it was: %v", err)
	}
	if err != nil || !whole {
		return false
	}
	w := &world{Lab: s.Lab, t: t}
	// What has not come back by then, or gone, was the test's doing.
	err = lab.Await(5*time.Second, func() error { return w.holds(s.holder) })
	if err == nil {
		err = lab.AwaitEvery(context.Background(), 300*time.Millisecond, time.Second, s.differs)
	}
	for j := 1; j <= s.Options.Nodes && err == nil; j++ {
		if len(w.status(lab.Agent, j).WrongSources) > 0 {
			w.forgetLeaks(j)
		}
	}
	if err != nil {
		t.Logf("the lab is not as it was, and goes: %v", err)
	}
	return err == nil
}

// forgetLeaks restarts an agent, which remembers leaks for minutes, and the routes that its pods had in earlier tests.
func (w *world) forgetLeaks(j int) {
	w.t.Helper()
	w.must(w.agent(j).Stop())
	_, err := w.StartAgent(j)
	w.must(err)
	w.await(w.ready(lab.Agent, j))
}

// holds is satisfied once all programs are ready and the node holds the VIP, which is handed over to it.
func (w *world) holds(j int) error {
	for _, role := range []lab.Role{lab.Gateway, lab.Agent} {
		nodes := w.Options.GatewayNodes
		if role == lab.Agent {
			nodes = append(w.Others(j), j)
		}
		for _, k := range nodes {
			if err := w.ready(role, k)(); err != nil {
				return err
			}
		}
	}
	now, err := w.held(w.Options.GatewayNodes)
	if err != nil || now == j {
		return err
	}
	said, _ := w.handOver(now, "--to", lab.NodeName(j))
	return errors.New("the VIP is to go back: " + said)
}

// differs returns an error with the first difference between the hosts now and at the start.
func (s *pooled) differs() error {
	now, err := s.state()
	if err != nil {
		return err
	}
	for i := range now {
		if d := s.first[i].Diff(now[i]); d != "" {
			return errors.New(d)
		}
	}
	return nil
}

// wait puts the lab aside for the next test, in the place of the one that has waited longest if there are enough.
func (s *pooled) wait(t *testing.T) {
	idle.Lock()
	idle.labs = append(idle.labs, s)
	var oldest *pooled
	if len(idle.labs) > mostIdle {
		oldest, idle.labs = idle.labs[0], idle.labs[1:]
	}
	idle.Unlock()
	if oldest != nil {
		oldest.remove(t)
	}
}

func (s *pooled) remove(t *testing.T) {
	if err := s.close(); err != nil {
		t.Errorf("remove the lab: %v", err)
	}
}

func (s *pooled) close() error {
	defer s.free()
	return s.Close()
}

// takeDown removes the pooled labs when no test is left.
func takeDown() error {
	idle.Lock()
	defer idle.Unlock()
	var errs []error
	for _, s := range idle.labs {
		errs = append(errs, s.close())
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("remove the labs: %w", err)
	}
	return nil
}
