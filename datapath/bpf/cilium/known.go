package cilium

import (
	"errors"
	"path/filepath"

	"github.com/cilium/ebpf/link"

	"github.com/sallyport/sallyport/datapath/bpf"
)

// ciliumLinks matches the tcx links of Cilium's programs at the node's devices, below the root of the BPF file system.
const ciliumLinks = "cilium/devices/*/links/*"

// makeKnown tells the fast paths of this host which programs at the node's devices are the Catcher's, and which are Cilium's.
// They stay off beside all others. A gateway could not find that out itself, because it has no BPF file system.
func (c *Catcher) makeKnown() error {
	k := c.kernel.catchPrograms
	errs := []error{c.ownPrograms.AddPrograms(bpf.Catching,
		k.SallyCatch, k.SallyDirect, k.SallyDnsWire, k.SallyDnsBack, k.SallyTunnelled, k.SallySteered)}
	pins, err := filepath.Glob(filepath.Join(filepath.Dir(c.dir), ciliumLinks))
	pinned := map[uint32]bool{}
	for _, pin := range pins {
		l, err := link.LoadPinnedLink(pin, nil)
		if err != nil { // Cilium has removed it
			continue
		}
		if info, err := l.Info(); err == nil {
			pinned[uint32(info.ID)] = true
			errs = append(errs, c.ciliumLinks.Add(bpf.OfCilium, uint32(info.ID)))
		}
		errs = append(errs, l.Close())
	}
	return errors.Join(append(errs, err, c.ciliumLinks.Keep(pinned))...)
}
