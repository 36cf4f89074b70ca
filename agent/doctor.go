package agent

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/host"
	"github.com/sallyport/sallyport/inspect/doctor"
	"github.com/sallyport/sallyport/inspect/doctor/ping"
	"github.com/sallyport/sallyport/tunnel"
	"github.com/sallyport/sallyport/vip"
)

// Doctor implements host.Program. It also probes the path to each VIP.
func (a *Agent) Doctor(ctx context.Context) doctor.Host {
	out := host.CollectFacts(ctx, a.clash, a.filter, a.Status)
	out.Paths, out.Kernel.Unanswered = a.paths(ctx, a.replies.Dump)
	out.Kernel.Tunnelling = tunnellingPods(a.ctMarks.Intact)
	out.Kernel.Refragments = refragments(a.cfg.Tunnel.Device)
	out.Kernel.BypassedWireGuard = bypassedWireGuard(a.cfg.NodeIP, out.Paths)
	view, _ := a.view.Snapshot()
	out.Size = doctor.Size{Nodes: len(view.Nodes), WatchesAllNodes: a.nodeWatch != nil && a.nodeWatch.AlwaysWatchesAllNodes()}
	return out
}

// path probes the path of tunnel packets to a remote end. It returns false if the tunnel device is missing, which other
// checks report.
func (a *Agent) path(ctx context.Context, to netip.Addr) (p doctor.Path, ok bool) {
	device, err := net.InterfaceByName(a.cfg.Tunnel.Device)
	if err != nil {
		return p, false
	}
	size := device.MTU + tunnel.Overhead
	if slices.ContainsFunc(a.cfg.VIPs, func(v vip.VIP) bool { return v.Cloud && v.Addr == to }) {
		// The pings take the segment, where TCP's MSS is lowered and other packets are fragmented.
		if segment, err := net.InterfaceByName(vip.SegmentDevice); err == nil {
			size = min(size, segment.MTU)
		}
	}
	p = doctor.Path{To: to, Device: device.Name, Size: size}
	if p.Largest, err = ping.Largest(ctx, to, size, min(size, 1450), min(size, 1400), min(size, 1280), 576); err != nil {
		p.Error = err.Error()
	}
	p.Reached = err == nil && p.Largest == 0 && a.dialHolder(ctx, to) == nil
	return p, true
}

// dialHolder returns nil if the agents' port is open at a VIP's tunnel end. A firewall that drops pings must still allow
// that port.
func (a *Agent) dialHolder(ctx context.Context, at netip.Addr) error {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: a.end(at.Is6()).AsSlice()}, Timeout: time.Second}
	conn, err := dialer.DialContext(ctx, "tcp", netip.AddrPortFrom(at, a.cfg.Names.Port).String())
	if err == nil {
		conn.Close()
	}
	return err
}
