package tcx

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/bpf"
	"github.com/sallyport/sallyport/datapath/tunnel"
)

// CNI describes a CNI with BPF programs of its own. See "Beside a CNI's programs" in the package's documentation.
type CNI struct {
	CiliumHost int  // the index of cilium_host, or 0
	Calico     bool // Calico's eBPF data plane has programs at an underlay
}

// ciliumWireGuard exists if Cilium encrypts with WireGuard.
const ciliumWireGuard = "cilium_wg0"

// indexOf returns the index of an interface, or 0 if it does not exist.
func indexOf(name string) int {
	device, err := netlink.LinkByName(name)
	if err != nil {
		return 0
	}
	return device.Attrs().Index
}

func readCNI(underlays Interfaces) (CNI, error) {
	if host := indexOf(tunnel.CiliumHost); host != 0 {
		return CNI{CiliumHost: host}, nil
	}
	for _, index := range underlays.All() {
		if kinds, err := kindsAt(index); err != nil || slices.Contains(kinds, bpf.OfCalico) {
			return CNI{Calico: err == nil}, err
		}
	}
	return CNI{}, nil
}

// atPod returns the kinds of program that a pod on the fast path may have at its interface.
func (c CNI) atPod() []bpf.Kind {
	if c.Calico {
		return []bpf.Kind{bpf.FastPath, bpf.Catching, bpf.OfCalico}
	}
	return []bpf.Kind{bpf.FastPath}
}

// atUnderlay has the same for the interfaces to nodes and partners.
var atUnderlay = []bpf.Kind{bpf.FastPath, bpf.Catching, bpf.OfCilium, bpf.OfCalico}

// directions are the two tcx hooks of an interface.
var directions = []ebpf.AttachType{ebpf.AttachTCXIngress, ebpf.AttachTCXEgress}

// kindsAt returns the kind of each program at an interface.
func kindsAt(index int) (kinds []bpf.Kind, _ error) {
	for _, direction := range directions {
		attached, err := bpf.Attached(index, direction)
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, unix.ENODEV) { // no programs, or the interface is gone
			continue
		}
		if err != nil {
			return nil, explain(fmt.Errorf("list the BPF programs of interface %d: %w", index, err))
		}
		for _, p := range attached.Programs {
			kinds = append(kinds, bpf.KindOf(p))
		}
	}
	return kinds, nil
}

// hasForeign reports whether an interface has a program of another kind than the allowed ones, such as a network policy. The fast
// path would bypass it. It would see only the one packet a second that renews a flow's lease.
func hasForeign(index int, allowed []bpf.Kind) (bool, error) {
	kinds, err := kindsAt(index)
	return slices.ContainsFunc(kinds, func(k bpf.Kind) bool { return !slices.Contains(allowed, k) }), err
}
