package agent

import (
	"context"
	"net"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/host/check"
	"github.com/sallyport/sallyport/host/doctor"
)

// Doctor collects this node's facts for `sallyport doctor`, and probes the path to each VIP. It implements server.Program.
func (a *Agent) Doctor(ctx context.Context) doctor.Host {
	out := check.CollectFacts(ctx, a.conflict, a.filter, a.Status)
	out.Paths, out.Kernel.Unanswered = a.paths.probeAll(ctx, a.paths.replies.Dump)
	out.Kernel.TunnellingPods = tunnellingPods(a.ctMarks.KnownMark)
	out.Kernel.Refragments = refragments(a.cfg.Tunnel.Device)
	out.Kernel.BypassedWireGuard = bypassedWireGuard(a.cfg.NodeIP, out.Paths)
	view, _ := a.view.Snapshot()
	out.Size = doctor.Size{Nodes: len(view.Nodes), WatchesAllNodes: a.nodeWatch != nil && a.nodeWatch.AlwaysWatchesAllNodes()}
	return out
}

// dialHolder connects to the holder's TCP port for agents at a VIP's tunnel address, and returns nil if the port is open. This
// works behind a firewall that drops pings, because the firewall must allow that port.
func (a *Agent) dialHolder(ctx context.Context, at netip.Addr) error {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: a.end(at.Is6()).AsSlice()}, Timeout: time.Second}
	conn, err := dialer.DialContext(ctx, "tcp", netip.AddrPortFrom(at, a.cfg.Names.Port).String())
	if err == nil {
		conn.Close()
	}
	return err
}
