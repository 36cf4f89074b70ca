package grosplit

import (
	"errors"
	"fmt"
	"sync"

	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/datapath/bpf"
	"github.com/sallyport/sallyport/datapath/bpf/tc"
)

//go:generate -command bpf2go go run github.com/cilium/ebpf/cmd/bpf2go -cc clang-19 -target bpfel,bpfeb -no-global-types
//go:generate bpf2go split split.c -- -mcpu=v2 -fno-strict-aliasing -Wall -Werror -idirafter /usr/include/x86_64-linux-gnu

// Linux cannot forward a tunnel packet that GRO has merged from several, so a gateway must segment such a packet to relay it.
//
// To have a tunnel packet segmented, send it out of Device with Priority as its skb priority. Its segments then arrive at
// Device's ingress, with the same priority. This needs two BPF programs. SallyDisguise, at the egress, makes the packet look
// like plain TCP, which the kernel can segment. SallyRestore, at the ingress, restores the tunnel's headers. Without the
// programs, only packets that GRO has not merged arrive.
const (
	Device      = "lo"
	DeviceIndex = 1
	Priority    = 0x5353_0002
)

const filterName = "sally-split"

var (
	hooks   = tc.Filters{Prefix: filterName, Priority: 83}
	ingress = tc.Site{Index: DeviceIndex, Device: Device}
	egress  = tc.Site{Index: DeviceIndex, Device: Device, Egress: true}
)

// Filters keeps the programs attached. The zero value is ready for use.
type Filters struct {
	mu       sync.Mutex
	kernel   splitPrograms
	attached tc.Plan // nil before the first success
}

// Apply attaches the programs if they are missing. It replaces those of an earlier process without a gap.
func (f *Filters) Apply() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.kernel.SallyRestore == nil {
		var loaded splitPrograms
		if err := loadSplitObjects(&loaded, nil); err != nil {
			// The last two arguments are the Linux version and the build option that the programs need.
			return bpf.Explain(fmt.Errorf("load the tc filters %s: %w", filterName, err), "5.8", "CONFIG_BPF_SYSCALL")
		}
		f.kernel = loaded
	}
	want := tc.Plan{
		ingress: {{Name: filterName, Program: f.kernel.SallyRestore}},
		egress:  {{Name: filterName, Program: f.kernel.SallyDisguise}},
	}
	for _, s := range []tc.Site{ingress, egress} { // ingress first, so that every rewritten packet can be restored
		if err := (tc.Plan{s: want[s]}).Attach(hooks); err != nil {
			return fmt.Errorf("%w (tc filters need %s)", err, tc.BuildOptions)
		}
	}
	f.attached = want
	return nil
}

// Pending returns how the kernel differs from what Apply has attached.
func (f *Filters) Pending() []string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.attached.Pending(hooks)
}

// Remove detaches the programs of any process, and deletes their qdisc unless other software has filters there.
func Remove() error {
	empty := func() bool {
		in, inErr := ingress.Filters()
		out, outErr := egress.Filters()
		return len(in)+len(out) == 0 && errors.Join(inErr, outErr) == nil
	}
	if empty() {
		return nil
	}
	// Prune(nil) keeps none of the filters that have Sallyport's prefix.
	if err := hooks.Prune(nil); err != nil || !empty() {
		return err
	}
	return netlink.QdiscDel(ingress.Qdisc())
}
