// Package nodeprobe lets a gateway test a node's rules from the network, without any process on the node. The probe is an ICMP
// echo request inside a tunnel packet. It has three outcomes:
//
//   - Silence: the node has the agent's nftables rules, which drop the probe. These rules send the selected pods' traffic to the
//     VIPs, and they outlive the agent.
//   - A reply: the node has a gateway's tunnel device, but not the agent's rules.
//   - A closed UDP port: the node has neither.
//
// Some functions vary the probe's source or sequence number to test one feature of the agent's rules. Rules with that feature let
// the probe through, so that the node replies. If it does not, a plain ping without the tunnel shows whether the node is up at
// all.
//
// In the exported functions, from is this host's address, and node is the address of the node under test.
package nodeprobe

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/checksum"
	"github.com/sallyport/sallyport/internal/echo"
	"github.com/sallyport/sallyport/internal/inet"
)

const (
	tries         = 3
	answerTimeout = 500 * time.Millisecond // a node that answers does so at once
)

// LacksAgentRules reports whether the node lacks the agent's rules for the addresses' family: it replies to a tunnelled ping,
// or its tunnel port is closed. A silent node counts as having them, although its firewall may be the cause of the silence. It
// needs CAP_NET_RAW.
func LacksAgentRules(ctx context.Context, cfg tunnel.Config, from, node netip.Addr) (bool, error) {
	return probe(ctx, cfg, from, from, node)
}

// RefusesCallbacks reports whether the node cannot accept inbound connections through the VIP. Their first packets arrive in
// tunnel packets with the VIP as the outer source, so it sends a ping that way. The result is true if the node does not reply
// to that ping, but does reply to a plain one.
func RefusesCallbacks(ctx context.Context, cfg tunnel.Config, vip, from, node netip.Addr) (bool, error) {
	if replied, err := probe(ctx, cfg, vip, from, node); replied || err != nil {
		return false, err
	}
	return probe(ctx, tunnel.Config{}, from, from, node)
}

// TunnelIsFiltered reports whether tunnel packets do not get through to the node: it replies to a plain ping from the VIP, but
// not to the same ping inside a tunnel packet.
func TunnelIsFiltered(ctx context.Context, cfg tunnel.Config, vip, from, node netip.Addr) (bool, error) {
	if replied, err := AnswersVIP(ctx, cfg, vip, from, node); replied || err != nil {
		return false, err
	}
	return probe(ctx, tunnel.Config{}, from, vip, node)
}

// AnswersVIP sends a tunnelled ping with the VIP as the inner source and this host's address as the outer source. It reports
// whether the node replies, or its tunnel port is closed. The agent's rules let that ping through if they know the VIP.
func AnswersVIP(ctx context.Context, cfg tunnel.Config, vip, from, node netip.Addr) (bool, error) {
	return probe(ctx, cfg, from, vip, node)
}

// LacksBlock reports whether the node's agent knows none of the blocks (CIDRs of egress IPs that move with a VIP) with these IDs.
// The agent's rules answer a tunnelled ping whose sequence number is the ID of a known block. The result is true if the node
// replies to no such ping, but does reply to a plain one.
func LacksBlock(ctx context.Context, cfg tunnel.Config, ids []uint16, from, node netip.Addr) (bool, error) {
	if replied, err := numberedProbe(ctx, cfg, from, from, node, ids...); replied || err != nil {
		return false, err
	}
	return probe(ctx, tunnel.Config{}, from, from, node)
}

// probe pings the node through the tunnel, with outerSource as the outer source and from as the inner one. It reports whether the
// node has replied or its tunnel port is closed. With the zero cfg, it sends a plain ping without the tunnel.
func probe(ctx context.Context, cfg tunnel.Config, outerSource, from, node netip.Addr) (bool, error) {
	return numberedProbe(ctx, cfg, outerSource, from, node, 0)
}

// numberedProbe is like probe, and sends one tunnelled ping for each of the ICMP sequence numbers.
func numberedProbe(ctx context.Context, cfg tunnel.Config, outerSource, from, node netip.Addr, sequences ...uint16) (bool, error) {
	icmp, udp := "ip4:icmp", "udp4"
	if node.Is6() {
		icmp, udp = "ip6:ipv6-icmp", "udp6"
	}
	var listen net.ListenConfig
	pings, err := listen.ListenPacket(ctx, icmp, from.String())
	if err != nil {
		return false, fmt.Errorf("open a socket for pings: %w", err)
	}
	defer pings.Close()
	localEnd := net.UDPAddrFromAddrPort(netip.AddrPortFrom(outerSource, 0))
	remoteEnd := net.UDPAddrFromAddrPort(netip.AddrPortFrom(node, cfg.Port))
	tunnelSocket, err := net.DialUDP(udp, localEnd, remoteEnd)
	if err != nil {
		return false, fmt.Errorf("open a socket to %s: %w", node, err)
	}
	defer tunnelSocket.Close()
	id := uint16(rand.Uint32())
	ask := func() error {
		for _, sequence := range sequences {
			if _, err := tunnelSocket.Write(packet(cfg.VNI, from, node, id, sequence)); err != nil {
				return err
			}
		}
		return nil
	}
	if cfg.Port == 0 { // the zero cfg: a plain ping
		ask = func() error {
			_, err := pings.WriteTo(echo.Request{From: from, To: node, ID: id}.Marshal(), &net.IPAddr{IP: node.AsSlice()})
			return err
		}
	}
	for range tries {
		if err := ask(); errors.Is(err, unix.ECONNREFUSED) {
			return true, nil
		} else if err != nil {
			return false, fmt.Errorf("ask %s: %w", node, err)
		}
		if err := pings.SetReadDeadline(time.Now().Add(answerTimeout)); err != nil {
			return false, err
		}
		if answered(pings, node, id) {
			return true, nil
		}
		if err := ctx.Err(); err != nil {
			return false, err
		}
	}
	return false, nil
}

// answered reports whether the node's echo reply arrives before the read deadline. A closed port does not show here,
// but as the error of the next write.
func answered(pings net.PacketConn, node netip.Addr, id uint16) bool {
	buf := make([]byte, 1500)
	for {
		n, from, err := pings.ReadFrom(buf)
		if err != nil {
			return false
		}
		if echo.IsReply(buf[:n], inet.FamilyOf(node), id) && from.String() == node.String() {
			return true
		}
	}
}

// packet returns an echo request (RFC 792, RFC 4443) in VXLAN-GPE (draft-ietf-nvo3-vxlan-gpe, section 3.1).
func packet(vni uint32, from, to netip.Addr, id, sequence uint16, data ...byte) []byte {
	request := echo.Request{From: from, To: to, ID: id, Sequence: sequence, Data: data}.Marshal()
	// The header has the flags I and P. Its next protocol is 1 for IPv4, and 2 for IPv6.
	gpe := []byte{0x0c, 0, 0, 1, byte(vni >> 16), byte(vni >> 8), byte(vni), 0}
	if to.Is6() {
		gpe[3] = 2
		ip := []byte{0x60, 0, 0, 0, 0, byte(len(request)), unix.IPPROTO_ICMPV6, 64}
		return slices.Concat(gpe, ip, from.AsSlice(), to.AsSlice(), request)
	}
	ip := []byte{0x45, 0, 0, byte(20 + len(request)), 0, 0, 0x40, 0, 64, unix.IPPROTO_ICMP, 0, 0}
	ip = append(append(ip, from.AsSlice()...), to.AsSlice()...)
	binary.BigEndian.PutUint16(ip[10:], checksum.Of(ip))
	return slices.Concat(gpe, ip, request)
}
