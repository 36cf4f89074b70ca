package catch

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/listed"
)

// filters attaches programs as tc filters, before Linux 6.6. Cilium's filters have the best priority, 1. Among filters of
// one priority, the one that was added last runs first, and a filter that is replaced keeps its place
// (net/sched/cls_bpf.c). Cilium replaces the filter with its handle, so a placeholder with that handle keeps the order
// even if Cilium comes to a device while the agent is down.
type filters struct{}

const (
	filterPrefix = "sally_"
	placeholder  = filterPrefix + "place"
	ciliumHandle = 1
	firstHandle  = 0x5300
)

func (s site) parent() uint32 {
	if s.egress {
		return netlink.HANDLE_MIN_EGRESS
	}
	return netlink.HANDLE_MIN_INGRESS
}

func filtersAt(s site) (found []*netlink.BpfFilter, _ error) {
	all, err := listed.Whole(func() ([]netlink.Filter, error) {
		return netlink.FilterList(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: s.index}}, s.parent())
	})
	for _, f := range all {
		if f, is := f.(*netlink.BpfFilter); is {
			found = append(found, f)
		}
	}
	return found, err
}

func (filters) list(s site) (ids []ebpf.ProgramID, _ error) {
	there, err := filtersAt(s)
	for _, f := range there {
		ids = append(ids, ebpf.ProgramID(f.Id))
	}
	return ids, err
}

func (filters) put(s site, p program, _ func() bool) error {
	err := netlink.QdiscAdd(&netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{LinkIndex: s.index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT}})
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return err
	}
	there, err := filtersAt(s)
	if err != nil {
		return err
	}
	taken := func(handle uint32) bool {
		return slices.ContainsFunc(there, func(f *netlink.BpfFilter) bool { return f.Priority == 1 && f.Handle == handle })
	}
	if !taken(ciliumHandle) {
		if err := addPlaceholder(s); err != nil && !errors.Is(err, unix.EEXIST) {
			return err
		}
	}
	handle := uint32(firstHandle)
	for taken(handle) {
		handle++
	}
	if err := addFilter(s, handle, p); err != nil {
		return err
	}
	for _, f := range there {
		if f.Name == p.name {
			err = errors.Join(err, netlink.FilterDel(f))
		}
	}
	return err
}

func addFilter(s site, handle uint32, p program) error {
	attrs := netlink.FilterAttrs{LinkIndex: s.index, Parent: s.parent(), Handle: handle, Priority: 1, Protocol: unix.ETH_P_ALL}
	err := netlink.FilterAdd(&netlink.BpfFilter{FilterAttrs: attrs, Fd: p.FD(), Name: p.name, DirectAction: true})
	if !errors.Is(err, unix.EINVAL) {
		return err
	}
	others, _ := netlink.FilterList(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: s.index}}, s.parent()) // without the list, err stands
	for _, f := range others {
		if at := f.Attrs(); at.Priority == 1 && (f.Type() != "bpf" || at.Protocol != unix.ETH_P_ALL) {
			return fmt.Errorf("a %s filter of other software has the tc priority 1: give that filter another priority", f.Type())
		}
	}
	return err
}

func addPlaceholder(s site) error {
	const next = -1 // TC_ACT_UNSPEC
	nothing, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, next), asm.Return()}})
	if err != nil {
		return err
	}
	defer nothing.Close()
	return addFilter(s, ciliumHandle, program{placeholder, nothing})
}

func (filters) prune(want map[site][]program) error {
	devices, err := listed.Whole(netlink.LinkList)
	errs := []error{err}
	for _, l := range devices {
		for _, egress := range []bool{false, true} {
			s := site{l.Attrs().Index, l.Attrs().Name, egress}
			there, _ := filtersAt(s) // a device that is gone has none
			for _, f := range there {
				if !strings.HasPrefix(f.Name, filterPrefix) || slices.ContainsFunc(want[s], func(p program) bool { return p.name == f.Name || f.Name == placeholder }) {
					continue
				}
				if err := netlink.FilterDel(f); err != nil && !errors.Is(err, unix.ENODEV) {
					errs = append(errs, fmt.Errorf("delete the tc filter %s of %s: %w", f.Name, s.device, err))
				}
			}
		}
	}
	return errors.Join(errs...)
}
