package tcx

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"
)

// On the fast path, BPF programs send and receive tunnel packets directly at the underlay interface, and so skip the host's
// firewall. They may do so for one second after the firewall has let a tunnel packet between the same two endpoints pass. A BPF
// map, sally_wires, holds these permits.

// endpointPair is the map's key: two tunnel endpoints. It mirrors struct ends of tunnel.h, where the fields are far and near.
type endpointPair struct{ Remote, Local [16]byte }

// firewallPermit is the map's value. It says until when the tunnel packets between two endpoints may skip the host's OUTPUT and
// INPUT chains. It mirrors struct wire of wire.h.
type firewallPermit struct {
	OutUntil, InUntil uint64 // for each direction, by bpf_ktime_get_coarse_ns
	// Only the BPF programs use these.
	OutMark, Priority, Largest, InMark uint32
}

// pruneFirewallPermits deletes the map's entries whose remote endpoint is not among remotes.
func pruneFirewallPermits(permits *ebpf.Map, remotes []netip.Addr) error {
	kept := make(map[[16]byte]bool, len(remotes))
	for _, a := range remotes {
		kept[a.As16()] = true
	}
	var gone []endpointPair
	var e endpointPair
	entries := permits.Iterate()
	for entries.Next(&e, new(firewallPermit)) {
		if !kept[e.Remote] {
			gone = append(gone, e)
		}
	}
	errs := []error{entries.Err()}
	for _, e := range gone {
		errs = append(errs, permits.Delete(e))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("remove tunnel ends from the fast path: %w", err)
	}
	return nil
}
