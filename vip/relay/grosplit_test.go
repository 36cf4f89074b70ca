package relay

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/sallyport/sallyport/datapath/bpf/grosplit"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cable"
	"github.com/sallyport/sallyport/e2e/ethernet"
)

// detour is three hosts on cables. The node sends its tunnel packets for the holder's VIP to the host between.
type detour struct {
	node, between, holder *ethernet.Station
	server                netip.AddrPort // at the holder, inside the tunnel
}

func newDetour(t *testing.T, addr netip.Addr) detour {
	s := ethernet.New(t, "a", "b", "c")
	for name, host := range s {
		host.Sh(t, "ip link del eth0")
		mac, _ := net.ParseMAC(host.MAC)
		c, err := cable.Plug(cable.End{NS: host.NS, Name: "eth0", MAC: mac}, cable.End{NS: host.Bridge.NS, Name: "u" + name, MAC: net.HardwareAddr{2, 5: name[0]}})
		ethernet.Must(t, err)
		t.Cleanup(c.Close)
		host.Bridge.Sh(t, "ip link set u"+name+" master br0 up")
		host.Sh(t, fmt.Sprintf("ip link set eth0 up && ip addr add %s/%d dev eth0 && ip link add gpe up mtu 1400 type vxlan gpe external dstport %d",
			host.Self(addr), addr.BitLen()-8, tunnel))
	}
	client, server, encap := "10.0.0.1", "10.0.0.2", "ip"
	if addr.Is6() {
		client, server, encap = "fd00::1", "fd00::2", "ip6 csum"
	}
	d := detour{s["a"], s["b"], s["c"], netip.AddrPortFrom(netip.MustParseAddr(server), 80)}
	const end = "ip addr add %s dev gpe && ip route add %s encap %s id 51 dst %s dev gpe"
	d.node.Sh(t, fmt.Sprintf(end, client, server, encap, addr))
	d.holder.Sh(t, fmt.Sprintf(end, server, client, encap, d.node.Self(addr)))
	d.holder.Put(t, addr)
	d.holder.Sends(t, d.node.Self(addr), d.node.MAC)
	d.node.Sends(t, addr, d.between.MAC)
	return d
}

const uploadBytes = 1 << 20

// upload returns when all has arrived, or with an error as soon as a host counts a lost or damaged packet.
func (d detour) upload(t *testing.T) (loss error) {
	var listener net.Listener
	var client net.Conn
	ethernet.Must(t, d.holder.NS.Do(func() (err error) { listener, err = net.Listen("tcp", d.server.String()); return err }))
	defer listener.Close()
	ethernet.Must(t, d.node.NS.Do(func() (err error) { client, err = net.DialTimeout("tcp", d.server.String(), await.Limit); return err }))
	defer client.Close()
	server, err := listener.Accept()
	ethernet.Must(t, err)
	defer server.Close()
	sent, arrived := make([]byte, uploadBytes), make(chan []byte, 1)
	_, _ = rand.Read(sent)
	go func() { _, _ = client.Write(sent) }() // the reader notices a failure
	go func() {
		got, _ := io.ReadAll(io.LimitReader(server, uploadBytes))
		arrived <- got
	}()
	await.True(t, "the upload ends", func() bool {
		done := len(arrived) > 0
		loss = d.loss(t)
		return done || loss != nil
	})
	if loss == nil && !bytes.Equal(await.From(t, arrived), sent) {
		t.Error("other bytes arrived than were sent")
	}
	return loss
}

func (d detour) loss(t *testing.T) error {
	if n := d.between.NS.Link(t, "eth0").Statistics.TxDropped + d.between.NS.Link(t, "lo").Statistics.TxDropped; n > 0 {
		return fmt.Errorf("%d merged packets could not be sent", n)
	}
	if _, counts, _ := strings.Cut(d.holder.Sh(t, "nstat -as '*CsumErrors' '*InHdrErrors' '*Truncated*' 'Udp*InErrors'"), "\n"); counts != "" {
		return fmt.Errorf("damaged packets arrived: %s", counts)
	}
	return nil
}

func TestTheRelayPassesWhatGROHasMerged(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		d := newDetour(t, addr)
		r, _ := open(t, d.between, addr)
		ethernet.Must(t, d.between.NS.Do(func() error { return errors.Join(ethernet.ConfineThread(), new(grosplit.Filters).Apply()) }))
		ethernet.Must(t, r.Up(t.Context(), addr, nil))
		ethernet.Must(t, r.StartRelaying(addr))
		await.True(t, "GRO merges packets", func() bool {
			ethernet.Must(t, d.upload(t))
			relayed, err := r.Forwarded(addr)
			ethernet.Must(t, err)
			return d.holder.NS.Link(t, "eth0").Statistics.RxPackets > relayed+500
		})
	})
}

// This is the kernel's fault that package grosplit works around, with plain forwarding and nothing of Sallyport.
func TestLinuxCannotForwardMergedGPEPackets(t *testing.T) {
	ethernet.Both(t, func(t *testing.T, addr netip.Addr) {
		d := newDetour(t, addr)
		d.between.Sh(t, "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 && ethtool -K eth0 gro off")
		ethernet.Must(t, d.upload(t))
		d.between.Sh(t, "ethtool -K eth0 gro on")
		loss := d.upload(t)
		if loss == nil {
			t.Skip("this kernel does not have the fault")
		}
		t.Log(loss)
	})
}
