package tcx

import (
	"errors"
	"fmt"
	"net/netip"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/bpf"
	rtnetlink "github.com/sallyport/sallyport/internal/netlink"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// LocalRedirect is a BPF program (turn.c) that short-circuits the tunnel between a gateway and the pods of its own node. It
// redirects their packets from the tunnel device's egress straight to its ingress. Without it they would be encapsulated and
// sent through lo, for which the kernel would segment GSO packets. All netfilter rules see the packets as if they had come
// through the tunnel.
type LocalRedirect struct {
	device int         // ifindex of the tunnel device
	kernel turnObjects // the loaded program and its maps
	link   *attachment
	leases *LeaseMap // the program redirects a VIP's packets only while its lease lasts
	vips   map[netip.Addr]VIPEndpoint
}

// VIPEndpoint is a VIP's tunnel endpoint. TunnelAddr is the address to which nodes send their tunnel packets for the VIP. Mark is
// the fwmark of its packets, within OpenLocalRedirect's mask.
type VIPEndpoint struct {
	TunnelAddr netip.Addr
	Mark       uint32
}

// endpointEntry is the value in the program's map of this host's tunnel endpoints. It mirrors struct end of turn.c. LeaseIndex
// (vip in C) is the index of the VIP's lease in the LeaseMap, or neverExpires for an address of the host itself.
type endpointEntry struct {
	LeaseIndex, Mark uint32
}

// maxHostAddrs is how many addresses a host may have besides the VIPs.
const maxHostAddrs = 1 << 14

// OpenLocalRedirect loads the program and attaches it to the tunnel device. mask has Sallyport's bits of the fwmark.
func OpenLocalRedirect(device int, mask uint32, vips map[netip.Addr]VIPEndpoint, leases *LeaseMap) (_ *LocalRedirect, err error) {
	t := &LocalRedirect{device: device, leases: leases, vips: vips}
	defer func() {
		if err != nil {
			err = explain(errors.Join(err, t.Close()))
		}
	}()
	spec, err := loadTurn()
	if err != nil {
		return nil, err
	}
	spec.Maps["sally_ends"].MaxEntries = uint32(len(vips) + maxHostAddrs)
	err = errors.Join(spec.Variables["device"].Set(uint32(device)), spec.Variables["marks"].Set(mask), spec.Variables["preemptible"].Set(preemptible))
	if err == nil {
		err = spec.LoadAndAssign(&t.kernel, leases.loadOptions(spec))
	}
	if err != nil {
		return nil, fmt.Errorf("load BPF programs: %w", err)
	}
	if t.link, err = attach(t.kernel.SallyTurn, ebpf.AttachTCXEgress, device, last); err != nil {
		return nil, err
	}
	return t, t.Apply()
}

// Apply gives the program the tunnel endpoints on this host: those of the VIPs, and the host's own addresses. If the program has
// been detached, Apply attaches it again.
func (t *LocalRedirect) Apply() error {
	ends, err := listwatch.RetryDump(func() (map[[16]byte]endpointEntry, error) {
		ends := map[[16]byte]endpointEntry{}
		return ends, eachAddress(unix.AF_UNSPEC, func(a rtnetlink.Address) {
			if a.Addr.Unmap().IsGlobalUnicast() {
				ends[a.Addr.As16()] = endpointEntry{LeaseIndex: neverExpires}
			}
		})
	})
	if err != nil {
		return fmt.Errorf("list addresses: %w", err)
	}
	for vip, v := range t.vips {
		ends[v.TunnelAddr.As16()] = endpointEntry{LeaseIndex: t.leases.indexOf[vip], Mark: v.Mark}
	}
	_, err = bpf.SyncMap(t.kernel.SallyEnds, ends, "tunnel ends")
	return errors.Join(err, restoreAll(t.link))
}

// Device returns the index of the tunnel device that the program is attached to.
func (t *LocalRedirect) Device() int { return t.device }

// Close detaches the program; packets take the tunnel.
func (t *LocalRedirect) Close() error {
	errs := []error{t.kernel.Close()}
	if t.link != nil {
		errs = append(errs, t.link.Close())
	}
	return errors.Join(errs...)
}
