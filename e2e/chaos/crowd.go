package chaos

import (
	"context"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/lab"
)

// crowdConntrack gives another network namespace so many conntrack entries that the programs' dumps need milestones.
func (r *healthyRun) crowdConntrack(context.Context) error {
	entries := make([]conntrack.Entry, 10_000)
	for i := range entries {
		t := conntrack.Tuple{Src: netip.MustParseAddr("198.18.0.1"), Dst: netip.MustParseAddr("198.18.0.2"), Protocol: unix.IPPROTO_UDP, SrcPort: uint16(i)}
		entries[i] = conntrack.Entry{Original: t, Reply: t.Inverse(), Timeout: time.Hour}
	}
	ns, err := r.world.Namespace(lab.Switch)
	if err != nil {
		return err
	}
	return ns.Do(func() error {
		table, err := conntrack.NewWriter()
		if err != nil {
			return err
		}
		defer table.Close()
		return table.Add(entries)
	})
}
