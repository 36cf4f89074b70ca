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
	// StateDir remembers that a check has passed, so that a gateway can restart while the cloud's API is down. It
	// also has a directory for the program's own files.
	StateDir string
	// Timing is the name of the election's profile. The profile for tests also shortens the movers' intervals.
	Timing string
	// Changed is called after Settled or WhyIneligible of a VIP has changed. It must not block. It may be nil.
	Changed func(addr netip.Addr)
	// HandOver gives a VIP to another gateway, because the cloud does not deliver it here.
	HandOver func(ctx context.Context, addr netip.Addr) error
}

// Set has the Mover of each VIP that has one.
type Set map[netip.Addr]*Mover

// NewSet returns a Mover for each of the VIPs that is in a cloud. Their interfaces and anchors must be resolved.
func NewSet(cfg Config, vips []vip.VIP, log *slog.Logger) Set {
	if len(cfg.Command) == 0 {
		return nil
	}
	times := vip.DefaultCloudTimes
	if cfg.Timing == election.ForTests {
		times = vip.LabCloudTimes
	}
	vips = slices.DeleteFunc(slices.Clone(vips), func(v vip.VIP) bool { return !v.Cloud || v.AnchorRanges != nil && !v.Anchor.IsValid() })
	set, p := Set{}, newProgram(cfg.Command, cfg.Node, os.Environ())
	if cfg.StateDir != "" {
		p.stateDir = filepath.Join(cfg.StateDir, savedview.MoversDir)
	}
	for _, v := range vips {
		set[v.Addr] = newMover(cfg, v, times, len(vips), p.run, log)
	}
	return set
}

// Run serves until the context ends, and returns when no program runs any more.
func (s Set) Run(ctx context.Context) error {
	s.each(func(m *Mover) { m.run(ctx) })
	return nil
}

// AwaitDrained keeps a stopping gateway, and so its node, until the cloud has stopped delivering here. It gives up
// after 30 s. Run must still be running.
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
