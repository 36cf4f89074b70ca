package routed

import (
	"fmt"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/check"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/relay"
	"github.com/sallyport/sallyport/vip/segment"
)

// A routed VIP moves by BGP or a cloud's API instead of ARP. The network may deliver its packets to any gateway, which relays
// them to the holder over the segment, a VXLAN network between the gateways. This file reports such detours when they last, and
// the faults of the segment.

const (
	// relayedTooLong is how long a detour may last before it is reported. Relaying is slow, and should only bridge the few
	// seconds that the network needs to follow a new holder.
	relayedTooLong = 30 * time.Second
	// detourEndsAfter is the time without a relayed packet after which a detour counts as over.
	detourEndsAfter = 15 * time.Second
)

// detour tracks the packets that other gateways relay to this holder.
type detour struct {
	counts      relay.Counts
	first, last time.Time // when the present detour's first and latest packets were counted; zero: there is no detour
}

// record takes a new reading of the relay's counters. holds says whether this gateway is the VIP's holder.
func (d *detour) record(counts relay.Counts, holds bool, now time.Time) {
	grown := counts.Received > d.counts.Received
	d.counts = counts
	if !holds || now.Sub(d.last) > detourEndsAfter {
		d.first, d.last = time.Time{}, time.Time{}
	}
	if holds && grown {
		if d.last = now; d.first.IsZero() {
			d.first = now
		}
	}
}

func (d *detour) lasted() time.Duration { return d.last.Sub(d.first) }

func (a *Announcer) countDetours(now time.Time) error {
	all, err := a.relay.Counts()
	for addr, counts := range all {
		holds := a.env.Election.State(addr).Role == election.Holder
		a.mu.Lock()
		if a.detours[addr] == nil {
			a.detours[addr] = &detour{counts: counts}
		}
		a.detours[addr].record(counts, holds, now)
		a.mu.Unlock()
	}
	return err
}

// Describe implements holder.Announcer.
func (a *Announcer) Describe(s *status.Status) {
	if a.segment == nil {
		return
	}
	a.LocalAnnouncer.Describe(s)
	if refused, err := a.segment.Refused(); err == nil { // packets that the segment's rules have dropped
		s.Dropped[segment.Refused] = netfilter.Counts(refused)
	}
	counts, _ := a.relay.Counts() // syncSegment reports a failure
	a.mu.Lock()
	defer a.mu.Unlock()
	problem := func(object cluster.Object, kind *cluster.ProblemKind, format string, args ...any) {
		s.Problems = append(s.Problems, kind.On(object, fmt.Sprintf(format, args...)))
	}
	device := cluster.KindInterface.Named(vip.SegmentOf(a.cfg.VIPs))
	if a.failure != "" {
		problem(device, cluster.SegmentNotSetUp, "cannot set up the gateways' segment: %s", a.failure)
	}
	for _, name := range a.silentGateways {
		problem(device, cluster.SegmentPeerSilent, "gateway %s is not heard on the segment, so packets that it relays are lost: "+
			"allow UDP port %d between the gateways, and give all of them the same routed VIPs and --segment-port", name, a.cfg.Port)
	}
	for _, v := range a.cfg.VIPs {
		if fault := a.healthFault(v); fault != "" {
			problem(cluster.KindVIP.Named(v.Addr.String()), cluster.HealthPortFails,
				"%s; this gateway is not eligible to hold it", fault)
		}
		d := a.detours[v.Addr]
		if d == nil {
			continue
		}
		c := counts[v.Addr]
		s.VIP(v.Addr).Relay = &status.Relay{Sent: c.Sent, Received: c.Received, Outbound: c.Outbound, Seconds: d.lasted().Seconds()}
		if d.lasted() >= relayedTooLong {
			a.cfg.describeDetour(s, v)
		}
	}
}

// describeDetour reports a VIP that has been relayed for long. That is a problem only if something, such as BGP or a load
// balancer's health check, should have made the network deliver to the holder.
func (cfg Config) describeDetour(s *status.Status, v vip.VIP) {
	p := cluster.VIPRelayed.On(cluster.KindVIP.Named(v.Addr.String()), "")
	switch {
	case v.Cloud && cfg.SendsCopies:
		// SendsCopies is set if there is a --mover, the program that moves this VIP through the cloud's API. Package mover
		// reports its failures.
	case v.Cloud && cfg.HealthPort == 0:
		// There is neither a mover nor a health check, so nothing makes the cloud follow the holder. Relaying is expected.
		p.Message = "the network delivers it to another gateway, which relays it: for the faster direct path, move the VIP there with `sallyport handover`"
		s.Notes = append(s.Notes, p)
	default:
		p.Message = fmt.Sprintf("the network has been delivering it to another gateway for %d s or more, and relaying is slow: "+
			"check this node's BGP session or the route to the VIP, or move the VIP with `sallyport handover`",
			int(relayedTooLong.Seconds()))
		s.Problems = append(s.Problems, p)
	}
}

// GROProblems reports the interfaces whose GRO merges packets that the relay cannot segment again.
func (a *Announcer) GROProblems() (problems []cluster.Problem) {
	a.mu.Lock()
	underlays := a.underlays // the interfaces that carry the segment's packets
	a.mu.Unlock()
	if len(underlays) == 0 {
		return nil
	}
	features := check.MergesUDP() // by interface, the ethtool features that merge UDP datagrams
	for _, name := range underlays {
		if on := features[name]; len(on) > 0 {
			problems = append(problems, cluster.GROBreaksRelay.On(cluster.KindInterface.Named(name), fmt.Sprintf(
				"the relay of routed and cloud VIPs drops the UDP datagrams that GRO has merged: run ethtool -K %s %s off", name,
				strings.Join(on, " off "))))
		}
	}
	return problems
}
