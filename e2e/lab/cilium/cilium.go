package cilium

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/cilium/ebpf/rlimit"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

//go:generate go run github.com/cilium/ebpf/cmd/bpf2go -cc clang-19 -target bpfel,bpfeb -no-global-types standin standin.c -- -mcpu=v3 -fno-strict-aliasing -Wall -Werror -idirafter /usr/include/x86_64-linux-gnu

// Cilium's devices.
const (
	Host    = "cilium_host"
	Overlay = "cilium_vxlan"
)

// identityMark has a pod's identity, the value that says so, and the cluster ID 5.
const identityMark = 0x3039<<16 | 0xf00 | 5

// Node is the stand-in on one node.
type Node struct {
	Dir                     string // in a BPF file system
	Number                  int
	HostRouting, Masquerade bool
	Ends                    []netip.Addr // of the overlay, by the nodes' numbers
	// OnlyNIC is the index of the device to which pods' packets go without a route lookup, or 0. Some releases of Cilium
	// do so on a node with one NIC.
	OnlyNIC int
}

// Start does what Cilium's agent does when it starts or sees a change: it chooses devices and addresses, and replaces
// its programs in place. public is an address that counts as a public one, or the zero Addr.
func (n Node) Start(public netip.Addr) error {
	objects, err := n.load()
	if err != nil {
		return err
	}
	defer objects.Close()
	links, err := listwatch.RetryDump(netlink.LinkList)
	errs := []error{err}
	for _, l := range links {
		addrs, err := listwatch.RetryDump(func() ([]netlink.Addr, error) { return netlink.AddrList(l, netlink.FAMILY_ALL) })
		errs = append(errs, err)
		for _, a := range addrs {
			if a.Scope <= unix.RT_SCOPE_HOST {
				errs = append(errs, objects.Endpoints.Put([16]byte(a.IP.To16()), endpoint{}))
			}
		}
		switch at := l.Attrs(); {
		case at.Name == Host:
			errs = append(errs, n.attach(objects.FromHost, at.Index, ebpf.AttachTCXEgress))
		case at.Name == Overlay:
			errs = append(errs, n.attach(objects.FromOverlay, at.Index, ebpf.AttachTCXIngress))
		case strings.HasPrefix(at.Name, "lxc") && l.Type() == "veth":
			errs = append(errs, n.attach(objects.FromPod, at.Index, ebpf.AttachTCXIngress))
		case (n.HostRouting || n.Masquerade) && len(addrs) > 0 && isSelected(l):
			d := device{Masquerade: [2][16]byte{primary(addrs, true, public), primary(addrs, false, public)}}
			if at.EncapType == "ether" {
				d.L3At = 14
			}
			errs = append(errs, objects.Nics.Put(uint32(at.Index), d),
				n.attach(objects.ToNetwork, at.Index, ebpf.AttachTCXEgress), n.attach(objects.FromNetwork, at.Index, ebpf.AttachTCXIngress))
		}
	}
	_ = os.Remove(n.pin("from_pod")) // the first start has none
	return errors.Join(append(errs, objects.FromPod.Pin(n.pin("from_pod")))...)
}

func (n Node) pin(name string) string { return filepath.Join(n.Dir, name) }

// loaded leaves out the program for netkit, which old kernels reject.
type loaded struct {
	standinMaps
	FromPod     *ebpf.Program `ebpf:"from_pod"`
	FromHost    *ebpf.Program `ebpf:"from_host"`
	FromOverlay *ebpf.Program `ebpf:"from_overlay"`
	FromNetwork *ebpf.Program `ebpf:"from_network"`
	ToNetwork   *ebpf.Program `ebpf:"to_network"`
}

func (l *loaded) Close() error {
	return _StandinClose(&l.standinMaps, l.FromPod, l.FromHost, l.FromOverlay, l.FromNetwork, l.ToNetwork)
}

func (n Node) load() (*loaded, error) {
	objects := &loaded{}
	return objects, n.loadInto(objects)
}

func (n Node) loadInto(objects any) error {
	spec, err := loadStandin()
	if err != nil {
		return err
	}
	settings := struct {
		HostRouting, Masquerade, Overlay, IdentityMark, Node, OnlyNIC uint32
		Ends                                                          [16]uint32
	}{IdentityMark: identityMark, Node: uint32(n.Number), OnlyNIC: uint32(n.OnlyNIC)}
	if n.HostRouting {
		settings.HostRouting = 1
	}
	if n.Masquerade {
		settings.Masquerade = 1
	}
	if l, err := netlink.LinkByName(Overlay); err == nil {
		settings.Overlay = uint32(l.Attrs().Index)
	}
	for j, a := range n.Ends {
		if a.Is4() {
			settings.Ends[j] = binary.BigEndian.Uint32(a.AsSlice())
		}
	}
	if err := errors.Join(rlimit.RemoveMemlock(), os.MkdirAll(n.Dir, 0o700), spec.Variables["set"].Set(settings)); err != nil {
		return err
	}
	if err := spec.LoadAndAssign(objects, &ebpf.CollectionOptions{Maps: ebpf.MapOptions{PinPath: n.Dir}}); err != nil {
		return fmt.Errorf("load the stand-in for Cilium: %w", err)
	}
	return nil
}

// isSelected decides as Cilium does if its setting devices is empty (pkg/datapath/linux/devices_controller.go).
func isSelected(l netlink.Link) bool {
	at := l.Attrs()
	if at.Flags&net.FlagUp == 0 || at.MasterIndex != 0 ||
		slices.ContainsFunc([]string{"cilium_", "lo", "lxc", "cni", "docker"}, func(p string) bool { return strings.HasPrefix(at.Name, p) }) {
		return false
	}
	routes, _ := listwatch.RetryDump(func() ([]netlink.Route, error) { // a device that is gone has none
		return netlink.RouteListFiltered(netlink.FAMILY_ALL, &netlink.Route{LinkIndex: at.Index}, netlink.RT_FILTER_OIF|netlink.RT_FILTER_TABLE)
	})
	global := slices.ContainsFunc(routes, func(r netlink.Route) bool { return r.Dst.IP.IsGlobalUnicast() })
	// Cilium also wants a default route of a veth. A lab's interfaces are veths that play NICs.
	return global && (l.Type() != "veth" || strings.HasPrefix(at.Name, "eth"))
}

// primary returns the address to masquerade as: a public one before a private one, of any scope up to host
// (pkg/datapath/tables/node_address.go).
func primary(addrs []netlink.Addr, v6 bool, public netip.Addr) [16]byte {
	var chosen netip.Addr
	for _, a := range addrs {
		ip, _ := netip.AddrFromSlice(a.IP)
		if ip = ip.Unmap(); ip.Is6() != v6 || a.Scope > unix.RT_SCOPE_HOST {
			continue
		}
		if ip == public || !chosen.IsValid() && a.Scope == unix.RT_SCOPE_UNIVERSE && a.Flags&unix.IFA_F_DEPRECATED == 0 {
			chosen = ip
		}
	}
	return chosen.As16()
}

// attach puts a program after all others, or in the place of its predecessor. Without tcx it is a tc filter of priority 1.
func (n Node) attach(p *ebpf.Program, index int, at ebpf.AttachType) error {
	pin := n.pin(fmt.Sprintf("devices/%d/links/%s", index, at))
	if err := os.MkdirAll(filepath.Dir(pin), 0o700); err != nil {
		return err
	}
	if there, err := link.LoadPinnedLink(pin, nil); err == nil {
		return errors.Join(there.Update(p), there.Close())
	}
	l, err := link.AttachTCX(link.TCXOptions{Interface: index, Program: p, Attach: at, Anchor: link.Tail()})
	if err == nil {
		return errors.Join(l.Pin(pin), l.Close())
	}
	if !errors.Is(err, ebpf.ErrNotSupported) {
		return err
	}
	parent := map[ebpf.AttachType]uint32{ebpf.AttachTCXIngress: netlink.HANDLE_MIN_INGRESS, ebpf.AttachTCXEgress: netlink.HANDLE_MIN_EGRESS}[at]
	return errors.Join(
		netlink.QdiscReplace(&netlink.Clsact{QdiscAttrs: netlink.QdiscAttrs{LinkIndex: index, Handle: netlink.MakeHandle(0xffff, 0), Parent: netlink.HANDLE_CLSACT}}),
		netlink.FilterReplace(&netlink.BpfFilter{
			Fd: p.FD(), Name: "standin", DirectAction: true,
			FilterAttrs: netlink.FilterAttrs{LinkIndex: index, Parent: parent, Handle: 1, Priority: 1, Protocol: unix.ETH_P_ALL},
		}))
}
