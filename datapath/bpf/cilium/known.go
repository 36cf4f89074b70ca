package cilium

import (
	"errors"
	"path/filepath"

	"github.com/cilium/ebpf/link"

	"github.com/sallyport/sallyport/datapath/bpf"
)

// pinsOfCNIs matches each CNI's tcx links, below the root of the BPF file system.
var pinsOfCNIs = map[bpf.Kind][]string{
	bpf.OfCilium: {"cilium/devices/*/links/*"},
	bpf.OfCalico: {"tcx/*_ingress", "tcx/*_egress"},
}

// makeKnown tells the fast paths of this host which programs are the Catcher's, and which are the CNI's. They stay off beside all
// others. A gateway could not find that out itself, because it has no BPF file system.
func (c *Catcher) makeKnown() error {
	var errs []error
	if k := c.kernel.catchPrograms; len(c.ownPrograms) == 0 {
		errs = append(errs, c.ownPrograms.AddPrograms(bpf.Catching,
			k.SallyCatch, k.SallyDirect, k.SallyDnsWire, k.SallyDnsPod, k.SallyDnsBack, k.SallyTunnelled, k.SallySteered))
	}
	pinned := map[bpf.Name]bool{}
	for kind, patterns := range pinsOfCNIs {
		for _, pattern := range patterns {
			pins, err := filepath.Glob(filepath.Join(filepath.Dir(c.dir), pattern))
			errs = append(errs, err)
			for _, pin := range pins {
				if id, err := linkID(pin); err == nil { // otherwise the CNI has just removed it
					name := bpf.Name{Kind: kind, ID: uint32(id)}
					pinned[name] = true
					errs = append(errs, c.linksOfCNI.Add(name))
				}
			}
		}
	}
	return errors.Join(append(errs, c.linksOfCNI.Keep(pinned))...)
}

func linkID(pin string) (link.ID, error) {
	l, err := link.LoadPinnedLink(pin, nil)
	if err != nil {
		return 0, err
	}
	defer l.Close()
	info, err := l.Info()
	if err != nil {
		return 0, err
	}
	return info.ID, nil
}
