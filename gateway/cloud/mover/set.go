package mover

import (
	"context"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/vip"
)

// Config configures the movers of one gateway. A Mover runs an external program that assigns a VIP to this host in a cloud's
// API.
type Config struct {
	// Command is the program and its first arguments. Empty: there are no movers.
	Command []string
	// Node is the name of this host in the cluster.
	Node string
	// StateDir is where a Mover records that the program's check of a VIP has passed, so that a gateway can restart while the
	// cloud's API is down. It also has a directory for the program's own files.
	StateDir string
	// Timing is the name of the election's profile. The profile for tests also shortens the movers' intervals.
	Timing string
	// Changed is called after the result of a Mover's Settled or WhyIneligible has changed. It must not block. It may be nil.
	Changed func(addr netip.Addr)
	// HandOver gives a VIP to another gateway, because the cloud does not deliver it here.
	HandOver func(ctx context.Context, addr netip.Addr) error
}

// Set has the Mover of each VIP that has one.
type Set map[netip.Addr]*Mover

// NewSet returns a Mover for each of the VIPs that is in a cloud. The caller must have looked up each VIP's interface and its
// anchor: the private address of this host that some clouds map 1:1 to the VIP. A VIP that needs an anchor but has none here
// gets no Mover.
func NewSet(cfg Config, vips []vip.VIP, log *slog.Logger) Set {
	if len(cfg.Command) == 0 {
		return nil
	}
	times := vip.DefaultCloudTimes
	if cfg.Timing == election.ForTests {
		times = vip.LabCloudTimes
	}
	lacksAnchor := func(v vip.VIP) bool { return v.AnchorRanges != nil && !v.Anchor.IsValid() }
	vips = slices.DeleteFunc(slices.Clone(vips), func(v vip.VIP) bool { return !v.Cloud || lacksAnchor(v) })
	set, p := Set{}, newProgram(cfg.Command, cfg.Node, os.Environ())
	if cfg.StateDir != "" {
		p.stateDir = filepath.Join(cfg.StateDir, savedview.MoversDir)
	}
	for _, v := range vips {
		set[v.Addr] = newMover(cfg, v, times, len(vips), p.run, log)
	}
	return set
}

// Run serves until the context ends, and returns when every process that the movers started has ended.
func (s Set) Run(ctx context.Context) error {
	s.each(func(m *Mover) { m.run(ctx) })
	return nil
}

// AwaitDrained waits until the cloud has stopped delivering the VIPs to this host. A gateway calls it while it stops, which
// also delays its node's shutdown. It gives up after 30 s. Run must still be running.
func (s Set) AwaitDrained(ctx context.Context) { s.each(func(m *Mover) { m.awaitDrained(ctx) }) }

func (s Set) each(do func(*Mover)) {
	var all sync.WaitGroup
	for _, m := range s {
		all.Go(func() { do(m) })
	}
	all.Wait()
}

// Describe sets the field Cloud of the VIPs that have a mover.
func (s Set) Describe(vips []status.VIP) {
	for i := range vips {
		if m := s[vips[i].Addr]; m != nil {
			vips[i].Cloud = m.describe()
		}
	}
}

// Problems returns the problems of all movers.
func (s Set) Problems() (problems []cluster.Problem) {
	for _, m := range s {
		problems = append(problems, m.describe().Problems...)
	}
	return cluster.SortProblems(problems)
}
