package relay

import (
	"bytes"
	"encoding/binary"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/ethernet"
	ns "github.com/sallyport/sallyport/e2e/netns"
	"github.com/sallyport/sallyport/vip/layer2"
)

// tap is an interface whose frames the test takes and gives: no queue on the way but
// its own, which has room for all.
func tap(t *testing.T, n *ns.NS) *os.File {
	t.Helper()
	var fd int
	ethernet.Must(t, n.Do(func() (err error) {
		if fd, err = unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC|unix.O_NONBLOCK, 0); err != nil {
			return err
		}
		req, err := unix.NewIfreq("eth0")
		if err != nil {
			return err
		}
		req.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI)
		return unix.IoctlIfreq(fd, unix.TUNSETIFF, req)
	}))
	f := os.NewFile(uintptr(fd), "tap")
	t.Cleanup(func() { _ = f.Close() })
	(&ethernet.Station{NS: n}).Sh(t, "ip link set lo up; ip link set eth0 txqueuelen 5000 up; ip addr add 192.0.2.1/24 dev eth0; ip addr add 2001:db8:2::1/64 dev eth0 nodad")
	return f
}

// All that comes while nobody has the VIP waits and leaves for the one who has it then,
// more than the kernel's own setting has room for; and that is as before afterwards.
func TestManyPacketsWaitForTheSuccessor(t *testing.T) {
	ethernet.Both(t, testManyPacketsWaitForTheSuccessor)
}

func testManyPacketsWaitForTheSuccessor(t *testing.T, addr netip.Addr) {
	const many = 2000
	n := ethernet.Namespace(t, "queue")
	w := tap(t, n)
	before := ethernet.Open(t, n)
	before.Sh(t, "ip ntable change name "+layer2.FamilyOf(addr).Neighbours+" dev eth0 queue 150")
	was := room(t, before, addr)
	r, _ := open(t, before, addr)
	ethernet.Must(t, r.Up(t.Context(), addr, nil))
	ethernet.Must(t, r.Up(t.Context(), addr, nil)) // of another VIP, meanwhile
	ethernet.Must(t, r.StartRelaying(addr))
	own, err := net.ParseMAC(before.MAC)
	ethernet.Must(t, err)
	partner, successor := net.HardwareAddr{2, 0, 0, 0, 0, 9}, net.HardwareAddr{2, 0, 0, 0, 0, 2}
	for i := range many {
		_, err := w.Write(datagram(partner, own, addr, uint32(i)))
		ethernet.Must(t, err)
	}
	ethernet.Eventually(t, "all wait", func() bool {
		n, err := r.Forwarded(addr)
		ethernet.Must(t, err)
		return n == many
	})
	_, err = w.Write(ethernet.Announcement(addr, successor))
	ethernet.Must(t, err)
	came, buf := 0, make([]byte, 2048)
	for came < many {
		k, err := w.Read(buf)
		if err != nil {
			t.Fatalf("%d of %d came: %v", came, many, err)
		}
		if k != len(datagram(partner, own, addr, 0)) || !bytes.Contains(buf[:k], []byte{0, 7, 0x9c, 0x40}) {
			continue // what a host says of itself
		}
		if got := net.HardwareAddr(buf[:6]); got.String() != successor.String() {
			t.Fatalf("datagram %d goes to %v", came, got)
		}
		if got := binary.BigEndian.Uint32(buf[k-4:]); int(got) != came {
			t.Fatalf("datagram %d came where %d was due", got, came)
		}
		came++
	}
	ethernet.Must(t, r.Down(addr))
	if room(t, before, addr) == was {
		t.Error("the room is gone while another VIP needs it")
	}
	ethernet.Must(t, r.Down(addr))
	if now := room(t, before, addr); now != was {
		t.Errorf("room for %s bytes is left, it was %s", now, was)
	}
}

// A process that was killed amid a hand-over leaves the relay and the room; what comes
// after it, the next start or a clean-up, has only the kernel to tell what was before.
func TestRoomOfADeadProcessIsGivenBack(t *testing.T) {
	ethernet.Both(t, testRoomOfADeadProcessIsGivenBack)
}

func testRoomOfADeadProcessIsGivenBack(t *testing.T, addr netip.Addr) {
	s := ethernet.New(t, "a")["a"]
	s.Sh(t, "ip ntable change name "+layer2.FamilyOf(addr).Neighbours+" dev eth0 queue 150")
	was := room(t, s, addr)
	dead, _ := open(t, s, addr)
	ethernet.Must(t, dead.Up(t.Context(), addr, nil))
	if room(t, s, addr) == was {
		t.Fatal("nothing was changed")
	}
	next, _ := open(t, s, addr)
	ethernet.Must(t, next.Remove())
	if now := room(t, s, addr); now != was {
		t.Errorf("room for %s bytes is left, it was %s", now, was)
	}
}

// room is how much the kernel says there is.
func room(t *testing.T, s *ethernet.Station, addr netip.Addr) string {
	t.Helper()
	return strings.TrimSpace(s.Sh(t, "cat /proc/sys/net/"+settings(addr)+"unres_qlen_bytes"))
}

// datagram to the VIP, with a number at its end.
func datagram(from, to net.HardwareAddr, addr netip.Addr, n uint32) []byte {
	frame := append(bytes.Clone(to), from...)
	udp := binary.BigEndian.AppendUint32([]byte{0, 7, 0x9c, 0x40, 0, 8 + 4, 0, 0}, n) // without a checksum, which IPv4 allows
	if addr.Is6() {
		return append(append(frame, 0x86, 0xdd), ethernet.IPv6(addr.Next(), addr, unix.IPPROTO_UDP, 6, udp)...)
	}
	ip := make([]byte, 20)
	ip[0], ip[8], ip[9] = 0x45, 64, unix.IPPROTO_UDP
	binary.BigEndian.PutUint16(ip[2:], uint16(len(ip)+len(udp)))
	copy(ip[12:], addr.Next().AsSlice())
	copy(ip[16:], addr.AsSlice())
	sum := uint32(0)
	for i := 0; i < len(ip); i += 2 {
		sum += uint32(binary.BigEndian.Uint16(ip[i:]))
	}
	binary.BigEndian.PutUint16(ip[10:], ^uint16(sum+sum>>16))
	return append(append(append(frame, 8, 0), ip...), udp...)
}
