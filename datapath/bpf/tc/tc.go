// Package tc keeps BPF programs attached to devices, for programs that must outlive their process.
package tc

import (
	"errors"
	"fmt"
	"slices"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"
)

// Site is the ingress or the egress of a device.
type Site struct {
	Index  int
	Device string
	Egress bool
}

// Program is a loaded program. Name identifies its tc filters or its pinned tcx links, so that a later process can find them.
type Program struct {
	Name string
	*ebpf.Program
}

// Plan has the programs that belong at each site, before those of other software.
type Plan map[Site][]Program

// Hooks is one of the kernel's two ways to run a program at a site: tcx links or tc filters.
type Hooks interface {
	// List returns the programs at a site, in the order in which they run.
	List(s Site) ([]ebpf.ProgramID, error)
	// Put attaches a program before all those of other software, and then removes its predecessor of the same name.
	// isFirst reports whether the program is attached there now, with no program of other software before it. With tcx, Put
	// first replaces the program of the existing link, and asks isFirst whether that was enough.
	Put(s Site, p Program, isFirst func() bool) error
	// Prune detaches the programs that Put has attached, in any process, and that are not wanted.
	Prune(want Plan) error
}

// Attach attaches the programs that are missing or not first.
func (want Plan) Attach(h Hooks) error {
	var errs []error
	want.eachMisplaced(h, func(s Site, p Program, isFirst func() bool) {
		if err := h.Put(s, p, isFirst); err != nil && !errors.Is(err, unix.ENODEV) {
			errs = append(errs, fmt.Errorf("attach the BPF program %s to %s: %w", p.Name, s.Device, err))
		}
	})
	return errors.Join(errs...)
}

// Pending describes what Attach would change.
func (want Plan) Pending(h Hooks) (faults []string) {
	want.eachMisplaced(h, func(s Site, p Program, _ func() bool) {
		faults = append(faults, fmt.Sprintf("device %s lacks the BPF program %s, or runs another program first", s.Device, p.Name))
	})
	slices.Sort(faults)
	return slices.Compact(faults)
}

// eachMisplaced calls visit for each program that is not attached at its site, or runs after a program that is not in the plan.
func (want Plan) eachMisplaced(h Hooks, visit func(s Site, p Program, isFirst func() bool)) {
	ids := map[*ebpf.Program]ebpf.ProgramID{}
	own := map[ebpf.ProgramID]bool{}
	for _, programs := range want {
		for _, p := range programs {
			if _, known := ids[p.Program]; known {
				continue
			}
			if info, err := p.Info(); err == nil { // otherwise the program counts as missing
				ids[p.Program], _ = info.ID()
				own[ids[p.Program]] = true
			}
		}
	}
	for s, programs := range want {
		for _, p := range programs {
			isFirst := func() bool {
				there, _ := h.List(s) // Put reports what is wrong with the site
				at := slices.Index(there, ids[p.Program])
				return at >= 0 && !slices.ContainsFunc(there[:at+1], func(id ebpf.ProgramID) bool { return !own[id] })
			}
			if !isFirst() {
				visit(s, p, isFirst)
			}
		}
	}
}
