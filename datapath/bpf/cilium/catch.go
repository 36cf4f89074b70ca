package cilium

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/bpf"
	"github.com/sallyport/sallyport/datapath/bpf/tc"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/reconcile"
)

// packet.h says why the programs use no 32-bit registers.
//
//go:generate -command bpf2go go run github.com/cilium/ebpf/cmd/bpf2go -cc clang-19 -target bpfel,bpfeb -no-global-types -cflags "-mcpu=v2 -mllvm -no-stack-slot-sharing -fno-strict-aliasing -Wall -Werror -idirafter /usr/include/x86_64-linux-gnu"
//go:generate bpf2go catch catch.c

// oldestKernel is the oldest Linux on which the programs are tested.
const oldestKernel = "5.10"

// checkEvery is how often Run checks that the programs still come first at each device, before Cilium's. The kernel sends no
// event when a tcx program is attached.
const checkEvery = 2 * time.Second

// Catcher loads, attaches and configures one node's BPF programs. Cilium forwards pods' packets past netfilter, so the programs
// catch those that Sallyport's nftables rules must see. They redirect them to an "inlet": a veth device whose ingress leads
// through netfilter.
type Catcher struct {
	dir        string // where maps and links are pinned
	tunnel     tunnel.Config
	secondPort uint16 // see New
	log        *slog.Logger

	mu            sync.Mutex
	kernel        *catchObjects  // nil before the first Apply
	hooks         tc.Hooks       // attaches programs to devices
	tables        *tables        // a copy of the BPF maps' contents; nil: they must be read again
	caught        *steer.Caught  // the packets to redirect, as of the last Apply
	owners        cluster.Owners // the pod that has each address
	host          devices        // the node's devices and addresses, as last listed
	devicesSynced bool           // the last sync of the devices has succeeded
	ownPrograms   bpf.Known      // see makeKnown
	linksOfCNI    bpf.Known
}

// New returns a Catcher, and starts nothing. bpfDir is a directory of a BPF file system. Pods must not reach the tunnel's UDP
// port, so their packets to it always go to netfilter. secondPort gets the same treatment. It is the port of the VXLAN network
// for routed and cloud VIPs.
func New(bpfDir string, t tunnel.Config, secondPort uint16, log *slog.Logger) *Catcher {
	return &Catcher{dir: filepath.Join(bpfDir, "sallyport"), tunnel: t, secondPort: secondPort, log: log,
		ownPrograms: bpf.Known{}, linksOfCNI: bpf.Known{}}
}

// Load loads the programs, unless it has done so before. It attaches nothing.
func (c *Catcher) Load() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.load()
}

// Apply makes the programs redirect the packets that caught describes. If an address now belongs to another pod, its
// connections are deleted from the BPF maps.
func (c *Catcher) Apply(caught *steer.Caught, owners cluster.Owners) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.load(); err != nil {
		return err
	}
	// Writing the maps is enough, unless the attached programs may have to change: the last sync failed, DNS inspection was
	// turned on or off, or the tunnel device did not exist at the last listing.
	needsSync := !c.devicesSynced || inspectsDNS(caught) != inspectsDNS(c.caught) || !c.host.hasTunnel
	c.caught, c.owners = caught, owners
	if needsSync {
		return c.relistAndSync()
	}
	return c.write()
}

// inspectsDNS reports whether the DNS responses of any pod must be redirected.
func inspectsDNS(c *steer.Caught) bool {
	for _, s := range c.Ranges {
		if s.InspectDNS {
			return true
		}
	}
	for _, s := range c.Pods {
		if s.InspectDNS {
			return true
		}
	}
	return false
}

func (c *Catcher) load() error {
	if c.kernel != nil {
		return nil
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(filepath.Dir(c.dir), &fs); err != nil || uint32(fs.Type) != unix.BPF_FS_MAGIC {
		return fmt.Errorf("--bpf-dir %s: no BPF file system is mounted there: run mount -t bpf bpf /sys/fs/bpf on the node",
			filepath.Dir(c.dir))
	}
	spec, err := c.spec()
	if err != nil {
		return err
	}
	if err := os.MkdirAll(c.dir, 0o700); err != nil {
		return fmt.Errorf("--bpf-dir: %w", err)
	}
	// Unpin any map that another release has pinned with another layout, or the load would fail. That release's programs keep
	// using the unpinned map until they are replaced.
	for name, want := range spec.Maps {
		if have, err := ebpf.LoadPinnedMap(filepath.Join(c.dir, name), nil); err == nil {
			if want.Compatible(have) != nil {
				_ = have.Unpin() // if it stays, the load reports it
			}
			_ = have.Close()
		}
	}
	kernel, memlockLimited := &catchObjects{}, liftMemlock() != nil
	if err := spec.LoadAndAssign(kernel, &ebpf.CollectionOptions{Maps: ebpf.MapOptions{PinPath: c.dir}}); err != nil {
		loadErr := fmt.Errorf("load the BPF programs that hand pods' packets to netfilter: %w", err)
		err = bpf.Explain(loadErr, oldestKernel, "CONFIG_BPF_SYSCALL")
		if memlockLimited && errors.Is(err, unix.EPERM) {
			return fmt.Errorf("%w; on Linux 5.10 it also needs SYS_RESOURCE (Helm: agent.liftMemlock=true)", err)
		}
		return err
	}
	if c.kernel = kernel; c.hooks == nil {
		c.hooks = hooksOf(c.dir, c.loadCopy)
	}
	return nil
}

// liftMemlock removes the limit that BPF maps count against before Linux 5.11. That needs CAP_SYS_RESOURCE.
func liftMemlock() error {
	return unix.Setrlimit(unix.RLIMIT_MEMLOCK, &unix.Rlimit{Cur: unix.RLIM_INFINITY, Max: unix.RLIM_INFINITY})
}

func (c *Catcher) spec() (*ebpf.CollectionSpec, error) {
	spec, err := loadCatch()
	if err != nil {
		return nil, err
	}
	return spec, spec.Variables["tunnel_ports"].Set([2]uint32{uint32(c.tunnel.Port), uint32(c.secondPort)})
}

// loadCopy loads a program a second time, with the same maps. tcx cannot reorder a link, and accepts a program only once at a
// hook. So tcxHooks attaches a copy to move a program back to the front.
func (c *Catcher) loadCopy(p *ebpf.Program) (*ebpf.Program, error) {
	info, infoErr := p.Info()
	spec, err := c.spec()
	if err := errors.Join(infoErr, err); err != nil {
		return nil, err
	}
	maps.DeleteFunc(spec.Programs, func(name string, _ *ebpf.ProgramSpec) bool { return name != info.Name })
	loaded, err := ebpf.NewCollectionWithOptions(spec, ebpf.CollectionOptions{Maps: ebpf.MapOptions{PinPath: c.dir}})
	if err != nil {
		return nil, err
	}
	defer loaded.Close()
	return loaded.DetachProgram(info.Name), nil
}

// relistAndSync is syncKernel with a new list of the network devices.
func (c *Catcher) relistAndSync() error { return c.syncKernel(true) }

// syncKernel brings the inlets, the BPF maps and the attached programs in sync with the network devices. It uses the last list
// of the devices and their addresses unless relist is set.
func (c *Catcher) syncKernel(relist bool) (err error) {
	defer func() { c.devicesSynced = err == nil }()
	inletDevices, err := ensureInlets(c.dir)
	if err != nil {
		return err
	}
	if err := c.kernel.SallyInlets.Put(uint32(0), inletDevices); err != nil {
		return fmt.Errorf("write the inlets to their BPF map: %w", err)
	}
	before := c.host.uplinks
	if relist {
		if c.host, err = readDevices(c.tunnel.Device, &c.kernel.catchPrograms, inspectsDNS(c.caught)); err != nil {
			return err
		}
	}
	if err := c.write(); err != nil {
		return err
	}
	if err := c.makeKnown(); err != nil { // costs only speed
		c.log.Debug("cannot tell the fast path about the node's BPF programs", "error", err)
	}
	if err := errors.Join(c.host.sites.Attach(c.hooks), c.hooks.Prune(c.host.sites)); err != nil {
		return bpf.Explain(err, oldestKernel, tc.BuildOptions)
	}
	if !slices.Equal(before, c.host.uplinks) {
		c.log.Info("BPF programs hand pods' packets to netfilter", "devices", c.host.uplinks)
	}
	return nil
}

// write updates the BPF maps. After an error, the next call reads them from the kernel again.
func (c *Catcher) write() (err error) {
	if c.tables == nil {
		c.tables, err = readTables(&c.kernel.catchMaps)
	}
	if err == nil {
		err = c.tables.write(c.caught, c.owners, c.host.addrs)
	}
	if err != nil {
		c.tables = nil
	}
	return err
}

// Run keeps the programs first at every device until the context ends, and leaves them attached. The channel changed reports
// changes of the devices, and is closed when the context ends. Run calls reapply when PodInterfaces has a new pod. It also
// does so if attaching starts to fail, and the next Apply returns the error.
func (c *Catcher) Run(ctx context.Context, changed <-chan struct{}, reapply func()) {
	var stale atomic.Bool // the devices have changed since Run listed them
	var seen map[netip.Addr]int
	loop := reconcile.New("BPF programs", c.log, func(context.Context) error {
		before := seen
		seen = c.PodInterfaces()
		for pod, index := range seen {
			if before[pod] != index {
				reapply()
				break
			}
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		// Do nothing before the first Apply, which sets c.caught. Otherwise sync, with a new list of the devices if they have
		// changed or the last sync failed. If this sync fails and the last one did not, call reapply.
		if wasSynced := c.devicesSynced; c.caught != nil && c.syncKernel(stale.Swap(false) || !wasSynced) != nil && wasSynced {
			reapply()
		}
		return nil
	})
	loop.Debounce = 0
	loop.Resync = checkEvery
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() {
		for range changed {
			stale.Store(true)
			loop.Kick()
		}
	})
	_ = loop.Run(ctx) // it never fails
}

// Pending returns how the attached programs differ from those of the last Apply.
func (c *Catcher) Pending() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.host.sites.Pending(c.hooks)
}

// Devices returns the names of the devices at which pods' packets are caught.
func (c *Catcher) Devices() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.host.uplinks
}

// PodInterfaces returns, for each pod address, the index of the interface that its packets come from. It is empty before the
// programs are loaded.
func (c *Catcher) PodInterfaces() map[netip.Addr]int {
	c.mu.Lock()
	defer c.mu.Unlock()
	byPod := map[netip.Addr]int{}
	if c.kernel != nil {
		// An error only leaves pods out. The agent then relies on the API server to learn when such a pod is gone.
		entries, _ := read[address, uint32](c.kernel.SallyHomes) // the programs fill this map
		for pod, index := range entries {
			byPod[pod.addr()] = int(index)
		}
	}
	return byPod
}

// ForgetPodInterface removes an address that PodInterfaces has returned.
func (c *Catcher) ForgetPodInterface(pod netip.Addr) error {
	return c.kernel.SallyHomes.Delete(address(pod.As16()))
}

// Remove takes the programs, their maps and the inlet devices out of the kernel. Without bpfDir, it reads the directory of the
// pins from the inlet's interface alias (IFLA_IFALIAS), where the agent has recorded it.
func Remove(bpfDir string) error {
	dir, err := pinnedAt()
	if err != nil {
		return err
	}
	if bpfDir != "" {
		dir = filepath.Join(bpfDir, "sallyport")
	}
	if dir == "" {
		return nil
	}
	var fs unix.Statfs_t
	if err := unix.Statfs(filepath.Dir(dir), &fs); err != nil || uint32(fs.Type) != unix.BPF_FS_MAGIC {
		return fmt.Errorf("the programs are pinned in %s, where no BPF file system is mounted: give the mount point of the node's with --bpf-dir", dir)
	}
	// The inlets go last: without them, the programs drop the packets that they catch.
	if err := errors.Join(os.RemoveAll(dir), filters.Prune(nil)); err != nil {
		return err
	}
	return removeInlets()
}
