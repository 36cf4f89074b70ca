//go:build linux

package apply

import (
	"context"
	"strings"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/hostfirewall"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	"github.com/sallyport/sallyport/internal/netfilter/nft/wire"
)

// Watch reacts when other software changes one of these nftables tables, until ctx is done:
//   - Sallyport's own table, which the Filter maintains. Watch calls changed with the table's name.
//   - iptables' filter table, which has Sallyport's accept rules. Watch wakes Filter.Run, which restores those rules.
//   - The table that counts the host firewall's drops. Filter.Run restores that too.
func (f *Filter) Watch(ctx context.Context, changed func(what string)) error {
	return f.applier.Watch(ctx, func(t wire.Table) {
		if t.Name == f.table {
			changed("table " + t.String())
		} else {
			f.hostFirewall.loop.Kick()
		}
	}, f.table, hostfirewall.CountingName, nft.IPTablesFilter)
}

// TamperingProblems returns the problem that other software keeps changing an object of Sallyport. what names the object.
// It returns nil if what is "".
func TamperingProblems(what string) []cluster.Problem {
	if what == "" {
		return nil
	}
	return []cluster.Problem{cluster.RulesContested.On(cluster.ObjectOf(what),
		"belongs to Sallyport, but other software keeps removing or changing it, so it is restored only every few seconds: "+
			"stop that software, "+
			"or configure it to ignore foreign entries (systemd-networkd: "+
			"ManageForeignRoutingPolicyRules=no and ManageForeignRoutes=no)")}
}

// Stuck returns the problem of an agent or gateway whose liveness check (/healthz) fails with err, because one of its loops
// hangs. It returns nil if err is nil.
func Stuck(node string, err error) []cluster.Problem {
	if err == nil {
		return nil
	}
	return []cluster.Problem{cluster.ApplyStuck.On(cluster.KindNode.Named(node),
		strings.ReplaceAll(err.Error(), "\n", "; ")+": check this host's kernel log, and restart the process")}
}
