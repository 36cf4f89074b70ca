package tc

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// Filters implements Hooks with tc filters: it attaches BPF programs at a Site, which is a device's ingress or egress. Among
// filters of one priority, the one that was added last runs first. A filter that is replaced keeps its place
// (net/sched/cls_bpf.c).
type Filters struct {
	Prefix   string // of the programs' names
	Priority uint16 // filters with another priority are ignored
	// ReservedHandle is the handle under which other software, such as Cilium, will add its filter, or 0. If that filter were
	// added after ours, it would run first. So Put first adds a placeholder with this handle, and then our filter. The other
	// filter replaces the placeholder, and so runs after ours, even if it arrives while this process is down.
	ReservedHandle uint32
}

// BuildOptions names the kernel options that Filters needs.
const BuildOptions = "CONFIG_NET_CLS_BPF and CONFIG_NET_SCH_INGRESS"

// firstHandle is where the search for a free handle for our filters begins.
const firstHandle = 0x5300

func (h Filters) placeholder() string { return h.Prefix + "place" }

// Qdisc returns the qdisc that has the filters of the site's device.
func (s Site) Qdisc() netlink.Qdisc {
	return &netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{
		LinkIndex: s.Index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT,
	}}
}

// addQdisc adds a clsact qdisc, unless the device has one. It fails if the device has the older qdisc "ingress" instead. That has
// the same handle, and the kernel would put the filters of both directions at its only hook (ingress_tcf_block,
// net/sched/sch_ingress.c).
func (s Site) addQdisc() error {
	if err := netlink.QdiscAdd(s.Qdisc()); !errors.Is(err, unix.EEXIST) {
		return err
	}
	qdiscs, err := listwatch.RetryDump(func() ([]netlink.Qdisc, error) { return netlink.QdiscList(nil) })
	if slices.ContainsFunc(qdiscs, func(q netlink.Qdisc) bool { return q.Attrs().LinkIndex == s.Index && q.Type() == "ingress" }) {
		return errors.New("its qdisc ingress has no egress hook: replace that qdisc with clsact")
	}
	return err
}

func (s Site) parent() uint32 {
	if s.Egress {
		return netlink.HANDLE_MIN_EGRESS
	}
	return netlink.HANDLE_MIN_INGRESS
}

// Filters returns the site's filters, of any software.
func (s Site) Filters() ([]netlink.Filter, error) {
	return listwatch.RetryDump(func() ([]netlink.Filter, error) {
		return netlink.FilterList(&netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: s.Index}}, s.parent())
	})
}

// at returns the BPF filters with h.Priority at a site.
func (h Filters) at(s Site) (found []*netlink.BpfFilter, _ error) {
	all, err := s.Filters()
	for _, f := range all {
		if f, is := f.(*netlink.BpfFilter); is && f.Priority == h.Priority {
			found = append(found, f)
		}
	}
	return found, err
}

// List implements Hooks.
func (h Filters) List(s Site) (ids []ebpf.ProgramID, _ error) {
	there, err := h.at(s)
	for _, f := range there {
		ids = append(ids, ebpf.ProgramID(f.Id))
	}
	return ids, err
}

// Put implements Hooks. It adds the program as a new filter, which runs first, and then deletes older filters of that name.
func (h Filters) Put(s Site, p Program, _ func() bool) error {
	if err := s.addQdisc(); err != nil {
		return err
	}
	there, err := h.at(s)
	if err != nil {
		return err
	}
	taken := func(handle uint32) bool {
		return slices.ContainsFunc(there, func(f *netlink.BpfFilter) bool { return f.Handle == handle })
	}
	if h.ReservedHandle != 0 && !taken(h.ReservedHandle) {
		if err := h.addPlaceholder(s); err != nil && !errors.Is(err, unix.EEXIST) {
			return err
		}
	}
	handle := uint32(firstHandle)
	for taken(handle) {
		handle++
	}
	if err := h.add(s, handle, p); err != nil {
		return err
	}
	for _, f := range there {
		if f.Name == p.Name {
			err = errors.Join(err, netlink.FilterDel(f))
		}
	}
	return err
}

func (h Filters) add(s Site, handle uint32, p Program) error {
	attrs := netlink.FilterAttrs{
		LinkIndex: s.Index, Parent: s.parent(), Handle: handle, Priority: h.Priority, Protocol: unix.ETH_P_ALL,
	}
	err := netlink.FilterAdd(&netlink.BpfFilter{FilterAttrs: attrs, Fd: p.FD(), Name: p.Name, DirectAction: true})
	if !errors.Is(err, unix.EINVAL) {
		return err
	}
	others, _ := s.Filters() // only to explain err
	for _, f := range others {
		if at := f.Attrs(); at.Priority == h.Priority && (f.Type() != "bpf" || at.Protocol != unix.ETH_P_ALL) {
			return fmt.Errorf("a %s filter of other software has the tc priority %d: give that filter another priority",
				f.Type(), h.Priority)
		}
	}
	return err
}

func (h Filters) addPlaceholder(s Site) error {
	const next = -1 // TC_ACT_UNSPEC
	passOn := asm.Instructions{asm.Mov.Imm(asm.R0, next), asm.Return()}
	nothing, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.SchedCLS, Instructions: passOn})
	if err != nil {
		return err
	}
	defer nothing.Close()
	return h.add(s, h.ReservedHandle, Program{h.placeholder(), nothing})
}

// Prune implements Hooks. It deletes our filters that want does not list. A placeholder stays while its site has a wanted
// program.
func (h Filters) Prune(want Plan) error {
	devices, err := listwatch.RetryDump(netlink.LinkList)
	errs := []error{err}
	for _, l := range devices {
		for _, egress := range []bool{true, false} {
			s := Site{l.Attrs().Index, l.Attrs().Name, egress}
			there, _ := h.at(s) // a device that is gone has none
			for _, f := range there {
				// Keep other software's filters and the wanted ones. Keep the placeholder if want[s] has any program.
				isWanted := func(p Program) bool { return p.Name == f.Name || f.Name == h.placeholder() }
				if !strings.HasPrefix(f.Name, h.Prefix) || slices.ContainsFunc(want[s], isWanted) {
					continue
				}
				if err := netlink.FilterDel(f); err != nil && !errors.Is(err, unix.ENODEV) {
					errs = append(errs, fmt.Errorf("delete the tc filter %s of %s: %w", f.Name, s.Device, err))
				}
			}
		}
	}
	return errors.Join(errs...)
}
