//go:build linux

package check

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/host/apply"
	"github.com/sallyport/sallyport/host/doctor"
	"github.com/sallyport/sallyport/host/status"
	"github.com/sallyport/sallyport/internal/sysctl"
)

// CollectFacts collects the facts about this host for the doctor. It scans again for conflicts with other software's settings,
// and probes the kernel again for the features that the rules need.
func CollectFacts(ctx context.Context, conflict *Conflicts, filter *apply.Filter, status func(context.Context) status.Status) doctor.Host {
	conflict.scanAtDefaultPriority(ctx)
	s := status(ctx)
	out := FactsOfStatus(s)
	out.Problems, out.Kernel, out.Now = s.Problems, readKernel(), time.Now()
	for _, n := range s.Notes {
		// A status's notes are only hints. Doctor turns one kind into problems: a gateway's notes about traffic without replies.
		// For an agent, doctor has its own checks of such traffic.
		if n.Reason == cluster.Unanswered && s.Program == "gateway" {
			out.Problems = append(out.Problems, n)
		}
	}
	out.Kernel.Missing = filter.Missing(ctx)
	// Ask for all drops by the host's firewall, and not only those that stop every packet (onlyIfAllDropped is false). Doctor's
	// firewall check reports these drops, so remove the status's problems that would repeat them.
	if out.Firewall = filter.Dropped(ctx, false); len(out.Firewall) > 0 {
		out.Problems = slices.DeleteFunc(out.Problems, func(p cluster.Problem) bool { return p.Is(cluster.FirewallDrops) })
	}
	return out
}

const conntrackSysctl = "net/netfilter/nf_conntrack_"

// readKernel reads the kernel's settings that need no privilege. It leaves out any that it cannot read.
func readKernel() doctor.Kernel {
	k := doctor.Kernel{ARPIgnore: map[string]int{}, CPULimit: cpuLimit("/proc", "/sys/fs/cgroup")}
	var name unix.Utsname
	if unix.Uname(&name) == nil {
		k.Release = unix.ByteSliceToString(name.Release[:])
	}
	readObstacles(&k)
	acct, err := sysctl.Int(conntrackSysctl + "acct")
	k.ConntrackAcctOff = err == nil && acct == 0
	events, err := sysctl.Int(conntrackSysctl + "events")
	k.ConntrackEventsOff = err == nil && events == 0
	links, _ := net.Interfaces()
	for _, l := range links {
		if ignore, err := sysctl.Effective(l.Name, "arp_ignore"); err == nil {
			k.ARPIgnore[l.Name] = ignore
		}
		k.Cilium = k.Cilium || l.Name == tunnel.CiliumHost
		if l.Name != "kube-ipvs0" {
			continue
		}
		addrs, _ := l.Addrs()
		for _, a := range addrs {
			if p, err := netip.ParsePrefix(a.String()); err == nil {
				k.IPVSAddrs = append(k.IPVSAddrs, p.Addr())
			}
		}
	}
	slices.SortFunc(k.IPVSAddrs, netip.Addr.Compare)
	return k
}
