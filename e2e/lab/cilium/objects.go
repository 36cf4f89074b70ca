package cilium

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"syscall"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"
)

// The keys and values of standin.c.
type (
	endpoint struct {
		Index           uint32
		MAC, GatewayMAC [6]byte
	}
	device struct {
		Masquerade [2][16]byte
		L3At       uint32
	}
	end struct {
		Addr           [16]byte
		Port, Protocol [2]byte
	}
)

func (n Node) put(name string, key, value any) error {
	m, err := ebpf.LoadPinnedMap(n.pin(name), nil)
	if err != nil {
		return fmt.Errorf("open the stand-in's map %s: %w", name, err)
	}
	return errors.Join(m.Put(key, value), m.Close())
}

// AddPod makes the pod behind a device an endpoint. mac is that of the pod's own end.
func (n Node) AddPod(port string, mac net.HardwareAddr, addrs ...netip.Addr) error {
	l, err := netlink.LinkByName(port)
	if err != nil {
		return err
	}
	e := endpoint{Index: uint32(l.Attrs().Index), MAC: [6]byte(mac)}
	copy(e.GatewayMAC[:], l.Attrs().HardwareAddr)
	for _, a := range addrs {
		if err := n.put("endpoints", a.As16(), e); err != nil {
			return err
		}
	}
	if l.Type() == "netkit" {
		return n.attachNetkit(l.Attrs().Index)
	}
	p, err := ebpf.LoadPinnedProgram(n.pin("from_pod"), nil)
	if err != nil {
		return err
	}
	return errors.Join(n.attach(p, l.Attrs().Index, ebpf.AttachTCXIngress), p.Close())
}

func (n Node) attachNetkit(index int) error {
	var objects struct {
		Program *ebpf.Program `ebpf:"from_netkit"`
	}
	if err := n.loadInto(&objects); err != nil {
		return err
	}
	defer objects.Program.Close()
	l, err := link.AttachNetkit(link.NetkitOptions{Interface: index, Program: objects.Program, Attach: ebpf.AttachNetkitPeer, Anchor: link.Tail()})
	if err != nil {
		return err
	}
	return errors.Join(l.Pin(n.pin(fmt.Sprint("netkit-", index))), l.Close())
}

// AddService DNATs a ClusterIP to a backend. With protocol 0 and ports 0 it does so for all ports.
func (n Node) AddService(protocol uint8, service, backend netip.AddrPort) error {
	endOf := func(a netip.AddrPort) end {
		e := end{Addr: a.Addr().As16(), Protocol: [2]byte{0, protocol}}
		binary.BigEndian.PutUint16(e.Port[:], a.Port())
		return e
	}
	return n.put("services", endOf(service), endOf(backend))
}

// Policy is what the network policies of a pod do to its new connections with one peer.
type Policy uint32

// The policies. The zero Policy allows everything.
const (
	DenyEgress Policy = 1 << iota
	DenyIngress
	L7Proxy
)

// SetPolicy replaces the policy between a pod and a peer.
func (n Node) SetPolicy(pod, peer netip.Addr, p Policy) error {
	return n.put("policy", [2][16]byte{pod.As16(), peer.As16()}, p)
}

// ListenAsProxy opens the transparent socket to which L7Proxy redirects IPv4 connections.
func ListenAsProxy() (net.Listener, error) {
	transparent := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) (err error) {
		failed := c.Control(func(fd uintptr) { err = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, unix.IP_TRANSPARENT, 1) })
		return errors.Join(failed, err)
	}}
	return transparent.Listen(context.Background(), "tcp4", ":4660")
}
