package manifest

import (
	"fmt"
	"net/netip"
	"strings"
	"sync"

	"github.com/sallyport/sallyport/cluster"
)

// resolveAll resolves the routes' hostnames on this machine and stores the addresses in the Snapshot. A name that does not
// resolve here may resolve in the cluster, so a failure is only a note.
func resolveAll(snap *cluster.Snapshot, resolve func(name string) ([]netip.Addr, error)) (notes []cluster.Problem) {
	type answer struct {
		addrs []netip.Addr
		err   error
	}
	answers := map[string]*answer{}
	var asked sync.WaitGroup
	for _, r := range snap.Routes {
		for _, d := range r.Destinations {
			if d.Host != "" && !strings.HasPrefix(d.Host, "*") && answers[d.Host] == nil {
				a := &answer{}
				answers[d.Host] = a
				asked.Go(func() { a.addrs, a.err = resolve(d.Host) })
			}
		}
	}
	asked.Wait()
	snap.Names = cluster.Names{}
	for _, r := range snap.Routes {
		for i, d := range r.Destinations {
			a := answers[d.Host]
			if a == nil {
				continue
			}
			if snap.Names[r.VIP()] == nil {
				snap.Names[r.VIP()] = map[string][]netip.Addr{}
			}
			snap.Names[r.VIP()][d.Host] = a.addrs
			says := fmt.Sprintf("%s resolves to %s on this host", d.Host, describeAddrs(a.addrs))
			if a.err != nil {
				says = fmt.Sprintf("does not resolve on this host: %s", a.err)
			}
			notes = append(notes, cluster.HostnameResolved.OnField(cluster.KindRoute.Named(r.Name),
				fmt.Sprintf("spec.destinations[%d].host", i),
				says))
		}
	}
	return notes
}

func describeAddrs(addrs []netip.Addr) string {
	const most = 5
	texts := make([]string, 0, most+1)
	for _, a := range addrs[:min(most, len(addrs))] {
		texts = append(texts, a.String())
	}
	if more := len(addrs) - most; more > 0 {
		texts = append(texts, fmt.Sprintf("%d more", more))
	}
	return strings.Join(texts, ", ")
}
