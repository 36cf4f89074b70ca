package nodeprobe

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/echo"
	"github.com/sallyport/sallyport/internal/inet"
)

// A notice, which the new holder sends, tells a node's agent that a VIP has failed over. It is an empty ping from the VIP
// inside a tunnel packet, so it needs no port of its own. A ticket, the secret with which an agent proves its address to the
// holder (package holderapi), travels in the same way, as the data of a ping with another ID.
const (
	NoticeID = 0x5a11 // the ICMP echo identifier of a notice
	ticketID = 0x5a12 // the ICMP echo identifier of a ticket
)

// Notify sends one notice to the node. The packet may be lost. inside is the address that nodes tunnel the VIP's packets to:
// the VIP itself, or a second address that moves with it. from is this host's own tunnel endpoint.
func Notify(cfg tunnel.Config, inside, from, node netip.Addr) error {
	return send(cfg, inside, from, node, NoticeID, nil)
}

// SendTicket is like Notify, for a ticket of up to 64 bytes.
func SendTicket(cfg tunnel.Config, inside, from, node netip.Addr, ticket []byte) error {
	return send(cfg, inside, from, node, ticketID, ticket)
}

func send(cfg tunnel.Config, inside, from, node netip.Addr, id uint16, data []byte) error {
	var conn net.Conn
	var err error
	notice := packet(cfg.VNI, inside, node, id, 0, data...)
	// The agent is on this host. The host would drop a tunnel packet from itself as forged, so send a plain ping.
	if from == node {
		notice = echo.Request{From: inside, To: node, ID: id, Data: data}.Marshal()
		conn, err = net.DialIP(icmpNetwork(inet.FamilyOf(node)), &net.IPAddr{IP: inside.AsSlice()}, &net.IPAddr{IP: node.AsSlice()})
	} else {
		conn, err = net.DialUDP("udp", &net.UDPAddr{IP: from.AsSlice()}, net.UDPAddrFromAddrPort(netip.AddrPortFrom(node, cfg.Port)))
	}
	if err != nil {
		return fmt.Errorf("open a socket to %s: %w", node, err)
	}
	_, err = conn.Write(notice)
	return errors.Join(err, conn.Close())
}

// Notices receives the notices and tickets of one address family until ctx ends. It calls onNotice or onTicket for each, with
// the ping's source address as inside (see Notify). Anybody who can ping the host can forge both.
func Notices(ctx context.Context, family inet.Family, onNotice func(inside netip.Addr), onTicket func(inside netip.Addr, ticket []byte)) error {
	pings, err := net.ListenIP(icmpNetwork(family), nil)
	if errors.Is(err, unix.EAFNOSUPPORT) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("open a socket for pings: %w", err)
	}
	defer pings.Close()
	defer context.AfterFunc(ctx, func() { pings.Close() })()
	if err := onlyEchoRequests(pings, family); err != nil {
		return fmt.Errorf("filter the socket for pings: %w", err)
	}
	buf := make([]byte, 128)
	for {
		n, from, err := pings.ReadFromIP(buf)
		switch {
		case ctx.Err() != nil:
			return nil
		case err != nil:
			return fmt.Errorf("receive pings: %w", err)
		}
		source, _ := netip.AddrFromSlice(from.IP)
		switch id, data, ok := echo.Parse(buf[:n]); {
		case ok && id == NoticeID && len(data) == 0:
			onNotice(source.Unmap())
		case ok && id == ticketID && len(data) > 0:
			onTicket(source.Unmap(), slices.Clone(data))
		}
	}
}

func icmpNetwork(family inet.Family) string {
	if family == inet.IPv6 {
		return "ip6:ipv6-icmp"
	}
	return "ip4:icmp"
}

func onlyEchoRequests(pings *net.IPConn, family inet.Family) error {
	if family == inet.IPv6 {
		var filter ipv6.ICMPFilter
		filter.SetAll(true)
		filter.Accept(ipv6.ICMPTypeEchoRequest)
		return ipv6.NewPacketConn(pings).SetICMPFilter(&filter)
	}
	var filter ipv4.ICMPFilter
	filter.SetAll(true)
	filter.Accept(ipv4.ICMPTypeEcho)
	return ipv4.NewPacketConn(pings).SetICMPFilter(&filter)
}
