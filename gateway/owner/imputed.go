package owner

import (
	"net/netip"

	"github.com/sallyport/sallyport/cluster"
)

// Impute tells the election which faults other gateways have for a VIP, by their names.
func (o *Owner) Impute(addr netip.Addr, faults map[string]cluster.Faults) {
	o.electorate.mu.Lock()
	defer o.electorate.mu.Unlock()
	o.electorate.machine.Impute(addr.String(), faults)
}
