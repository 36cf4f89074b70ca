package agent

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/sallyport/sallyport/agent/replies"
	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/check"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/internal/inet"
)

// Doctor collects this node's facts for `sallyport doctor`, and probes the path to each VIP. It implements server.Program.
func (a *Agent) Doctor(ctx context.Context) doctor.Host {
	out := check.CollectFacts(ctx, a.conflict, a.filter, a.Status)
	// Unanswered is the pods' traffic in protocols without ports that gets no reply.
	flows := a.paths.replies.Dump()
	out.Paths, out.Kernel.Unanswered = a.paths.probeAll(ctx, func() *replies.Flows { return flows })
	out.Kernel.TunnellingPods = cluster.SortedAddrs(flows.Tunnelling) // pods that send VXLAN or Geneve through a VIP
	out.Kernel.Refragments = refragments(a.cfg.Tunnel.Device)         // br_netfilter has fragmented IPv6 datagrams for the tunnel
	// The status has the results of older probes.
	out.Problems = slices.DeleteFunc(out.Problems, func(p cluster.Problem) bool { return p.Is(cluster.PathMTUSmall) })
	out.Kernel.BypassedWireGuard = bypassedWireGuard(a.cfg.NodeIP, out.Paths)
	view, _ := a.view.Snapshot()
	out.Size = doctor.Size{Nodes: len(view.Nodes), WatchesAllNodes: a.nodeWatch != nil && a.nodeWatch.AlwaysWatchesAllNodes()}
	return out
}

// dialHolder tests whether a VIP's holder is reachable, and returns nil if so. It connects from this node's VXLAN endpoint
// address to the TCP port that the holder serves to agents. tunnelAddr is the address to which nodes tunnel for the VIP. Unlike
// a ping, this works behind any firewall that lets Sallyport work, because the firewall must allow that port.
func (a *Agent) dialHolder(ctx context.Context, tunnelAddr netip.Addr) error {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: a.tunnelEndpoint(inet.FamilyOf(tunnelAddr)).AsSlice()}, Timeout: time.Second}
	conn, err := dialer.DialContext(ctx, "tcp", netip.AddrPortFrom(tunnelAddr, a.cfg.Names.Port).String())
	if err == nil {
		conn.Close()
	}
	return err
}
