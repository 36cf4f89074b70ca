package cilium

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"

	"github.com/sallyport/sallyport/datapath/bpf/tc"
	"github.com/sallyport/sallyport/datapath/steer"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/netlink/listwatch"
)

// ciliumPodPrefix begins the names of the devices that lead to Cilium's own pods.
const ciliumPodPrefix = "lxc"

// devices is the result of readDevices: which programs to attach where, and the node's addresses.
type devices struct {
	sites     tc.Plan
	addrs     []netip.Addr // the node's own
	uplinks   []string     // the devices by which pods' packets may leave the node, sorted
	hasTunnel bool
}

// readDevices decides which of Sallyport's BPF programs belong on which device. Every device that is not known to lead to a pod
// counts as one that leads out of the node. The programs are:
//
//   - sally_catch hands those packets of the pods to netfilter that Cilium would forward past it.
//   - sally_tunnelled and sally_direct record whether a connection's packets reach a pod through Sallyport's tunnel, or directly.
//   - sally_steered sees the pods' packets that leave through that tunnel.
//   - sally_dns redirects the pods' DNS responses to the agent. It has a variant for each kind of device and direction. It is
//     attached only if withDNS is true, which means that a route has FQDN destinations.
func readDevices(tunnelDevice string, p *catchPrograms, withDNS bool) (devices, error) {
	links, err := listwatch.RetryDump(netlink.LinkList)
	addrs, addrErr := listwatch.RetryDump(func() ([]netlink.Addr, error) { return netlink.AddrList(nil, netlink.FAMILY_ALL) })
	if err := errors.Join(err, addrErr); err != nil {
		return devices{}, fmt.Errorf("list the devices: %w", err)
	}
	d := devices{sites: tc.Plan{}}
	addressed, kinds := map[int]bool{}, map[int]string{} // by interface index: whether it has a global address, and its type
	for _, a := range addrs {
		if addr, _ := netip.AddrFromSlice(a.IP); addr.Unmap().IsGlobalUnicast() {
			d.addrs, addressed[a.LinkIndex] = append(d.addrs, addr.Unmap()), true
		} else if addr.Unmap().Is4() && addr.IsLinkLocalUnicast() { // an IPv4 link-local address, as of a node-local DNS cache
			d.addrs = append(d.addrs, addr.Unmap())
		}
	}
	for _, l := range links {
		kinds[l.Attrs().Index] = l.Type()
	}
	for _, l := range links {
		attrs := l.Attrs()
		in := tc.Site{Index: attrs.Index, Device: attrs.Name}
		out := tc.Site{Index: attrs.Index, Device: attrs.Name, Egress: true}
		put := func(s tc.Site, name string, p *ebpf.Program) {
			d.sites[s] = append(d.sites[s], tc.Program{Name: name, Program: p})
		}
		dns := func(s tc.Site, p *ebpf.Program) {
			if withDNS {
				put(s, "sally_dns", p)
			}
		}
		hasAddr := addressed[attrs.Index]
		switch name, kind := attrs.Name, l.Type(); {
		case name == tunnelDevice:
			d.hasTunnel = true
			put(in, "sally_tunnelled", p.SallyTunnelled)
			put(out, "sally_steered", p.SallySteered)
			// These devices get no program: loopback, the inlets, cilium_net and the members of a bond. The inlets are Sallyport's
			// own veth devices, to which the programs redirect packets.
		case attrs.Flags&net.FlagLoopback != 0, kinds[attrs.MasterIndex] == "bond",
			name == steer.Inlet, name == steer.ResponseInlet, name == "cilium_net":
		case strings.HasPrefix(name, tunnel.VIPDevicePrefix): // Sallyport's device for VIP addresses, which carries no packets
		case name == tunnel.CiliumHost:
			dns(out, p.SallyDnsBack)
		case slices.Contains(tunnel.CiliumOverlays, name):
			dns(in, p.SallyDnsTun)
			dns(out, p.SallyDnsOut)
		case kind == "netkit" && !hasAddr: // leads to a pod
			dns(out, p.SallyDnsNk)
		case kind == "veth" && !hasAddr: // usually leads to a pod
			dns(in, p.SallyDnsPod)
			dns(out, p.SallyDnsBack)
			if attrs.MasterIndex == 0 && !strings.HasPrefix(name, ciliumPodPrefix) { // another CNI's pod, or an unnumbered uplink
				put(out, "sally_catch", p.SallyCatch)
				put(in, "sally_direct", p.SallyDirect)
			}
		case attrs.EncapType == "ether":
			d.uplinks = append(d.uplinks, name)
			put(out, "sally_catch", p.SallyCatch)
			put(in, "sally_direct", p.SallyDirect)
			dns(in, p.SallyDnsWire)
		default: // a device without Ethernet headers
			d.uplinks = append(d.uplinks, name)
			put(out, "sally_catch", p.SallyCatchL3)
			put(in, "sally_direct", p.SallyDirectL3)
			dns(in, p.SallyDnsL3)
		}
	}
	slices.Sort(d.uplinks)
	return d, nil
}
