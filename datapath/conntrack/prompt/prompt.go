package prompt

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"net/netip"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/internal/checksum"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/internal/sysctl"
)

// A prompt is a SYN-ACK outside the window, which makes a pod send an ACK on an idle connection. If a failover has lost the
// connection's conntrack entry, the new holder creates it again from that ACK.

const (
	// Prompts are sent in batches. The rate is limited, because the ACKs from all nodes arrive at one holder.
	batchSize     = 10
	mostPerSecond = 10_000
)

// batchEvery returns the time between two batches for a value of tcp_challenge_ack_limit. A pod's answer is a challenge ACK (RFC
// 5961, section 7). The sysctl limits those per second. Before Linux 6.0, all pods of a host share that limit, 1,000 by default,
// and the kernel may allow only half of it in a second (tcp_send_challenge_ack, net/ipv4/tcp_input.c).
func batchEvery(limit int) time.Duration {
	perSecond := min(max(limit/2, batchSize), mostPerSecond)
	return batchSize * time.Second / time.Duration(perSecond)
}

// Send prompts the local pods that have opened the connections, and returns how many prompts it has sent. It skips a pod whose
// MAC is not in this host's neighbour table.
func Send(ctx context.Context, connections []conntrack.Entry) (sent int, err error) {
	kernel, err := netlink.NewHandle(unix.NETLINK_ROUTE)
	if err != nil {
		return 0, fmt.Errorf("open rtnetlink: %w", err)
	}
	defer kernel.Close()
	pods, err := locate(ctx, kernel, connections)
	if err != nil {
		return 0, err
	}
	socket, err := unix.Socket(unix.AF_PACKET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return 0, fmt.Errorf("open a packet socket (needs CAP_NET_RAW): %w", err)
	}
	defer unix.Close(socket)
	limit, err := sysctl.Int("net/ipv4/tcp_challenge_ack_limit")
	if err != nil {
		limit = math.MaxInt
	}
	for i, c := range connections {
		if i%batchSize == 0 && !reconcile.Pause(ctx, batchEvery(limit)) {
			break
		}
		if to := pods[c.Original.Src]; to != nil && unix.Sendto(socket, segment(c.Original), 0, to) == nil { // the pod may have gone
			sent++
		}
	}
	return sent, nil
}

// resolveWithin is how long a pod has to answer ARP or a neighbour solicitation. It is short, because the answer comes from this
// host's own kernel.
const resolveWithin = 50 * time.Millisecond

// locate returns the interfaces and the MACs of the connections' pods. The kernel evicts the neighbour entry of an idle
// pod, so locate has it resolve the missing ones.
func locate(ctx context.Context, kernel *netlink.Handle, connections []conntrack.Entry) (map[netip.Addr]*unix.SockaddrLinklayer, error) {
	pods := map[netip.Addr]*unix.SockaddrLinklayer{}
	missing := map[netip.Addr]netlink.Route{}
	for i := range connections {
		pods[connections[i].Original.Src] = nil
	}
	for pod := range pods {
		if routes, err := kernel.RouteGet(pod.AsSlice()); err == nil && len(routes) > 0 {
			missing[pod] = routes[0]
		}
	}
	read := func() error {
		neighbours, err := kernel.NeighList(0, netlink.FAMILY_ALL)
		if err != nil && !errors.Is(err, netlink.ErrDumpInterrupted) {
			return fmt.Errorf("list the neighbours: %w", err)
		}
		for pod, route := range missing {
			pods[pod] = addressOf(neighbours, route.LinkIndex, pod)
			if onLink := route.Type == unix.RTN_UNICAST && route.Gw == nil; pods[pod] != nil || !onLink {
				delete(missing, pod)
			}
		}
		return nil
	}
	if err := read(); err != nil || len(missing) == 0 {
		return pods, err
	}
	for pod, route := range missing {
		_ = kernel.NeighSet(&netlink.Neigh{LinkIndex: route.LinkIndex, IP: pod.AsSlice(), Flags: netlink.NTF_USE}) // the pod may have gone
	}
	reconcile.Pause(ctx, resolveWithin)
	return pods, read()
}

// addressOf returns the interface and the MAC of a pod, or nil.
func addressOf(neighbours []netlink.Neigh, link int, pod netip.Addr) *unix.SockaddrLinklayer {
	etherType := uint16(unix.ETH_P_IP)
	if pod.Is6() {
		etherType = unix.ETH_P_IPV6
	}
	for _, n := range neighbours {
		if n.LinkIndex == link && n.IP.Equal(pod.AsSlice()) && len(n.HardwareAddr) > 0 {
			inNetworkOrder := binary.NativeEndian.Uint16(binary.BigEndian.AppendUint16(nil, etherType))
			to := &unix.SockaddrLinklayer{Ifindex: n.LinkIndex, Protocol: inNetworkOrder}
			to.Halen = uint8(copy(to.Addr[:], n.HardwareAddr))
			return to
		}
	}
	return nil
}

// segment returns an IP packet with a SYN-ACK, from the tuple's destination to its source. The pod's receive window is unknown,
// so the sequence number is random. If it falls inside the window by chance, that of the next prompt most likely does not.
func segment(t conntrack.Tuple) []byte {
	const size, flagsSYNACK, hops = 20, 0x12, 64
	ends := slices.Concat(t.Dst.AsSlice(), t.Src.AsSlice())
	tcp := make([]byte, size)
	binary.BigEndian.PutUint16(tcp, t.DstPort)
	binary.BigEndian.PutUint16(tcp[2:], t.SrcPort)
	binary.BigEndian.PutUint32(tcp[4:], rand.Uint32())
	tcp[12] = size / 4 << 4
	tcp[13] = flagsSYNACK
	// The IPv4 and the IPv6 pseudo-header differ only in order and zero padding, so this one gives the checksum for both.
	binary.BigEndian.PutUint16(tcp[16:], checksum.Of(slices.Concat(ends, []byte{0, unix.IPPROTO_TCP, 0, size}, tcp)))
	if t.Src.Is6() {
		return slices.Concat([]byte{0x60, 0, 0, 0, 0, size, unix.IPPROTO_TCP, hops}, ends, tcp)
	}
	ip := slices.Concat([]byte{0x45, 0, 0, 2 * size, 0, 0, 0x40, 0, hops, unix.IPPROTO_TCP, 0, 0}, ends)
	binary.BigEndian.PutUint16(ip[10:], checksum.Of(ip))
	return append(ip, tcp...)
}
