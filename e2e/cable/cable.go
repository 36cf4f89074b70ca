// Package cable joins a host to a switch so that only bytes travel, as on a real wire. Over a veth, GSO packets, partial
// checksums and the kernel's metadata cross untouched.
//
// Each end is a tap. The host's tap is its NIC: it offloads checksums and TCP segmentation but no tunnels, as virtio-net
// does, and it receives with GRO. The switch's tap offloads nothing, so a host receives frames within the MTU, and
// verifies their checksums.
package cable

import (
	"errors"
	"fmt"
	"net"
	"os"
	"sync"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/netns"
)

// End is an interface to create.
type End struct {
	NS   *netns.NS
	Name string
	MAC  net.HardwareAddr
}

// Cable carries frames until it is closed, or one of its interfaces is deleted.
type Cable struct {
	nic, port *os.File
	carrying  sync.WaitGroup
}

const (
	// queueLength is in frames. It outlasts a stall of this process, so that the cable itself loses nothing.
	queueLength = 20000
	// coalesceNanos stands in for interrupt coalescing. Without it, GRO would see one frame at a time.
	coalesceNanos = 50000
	largestFrame  = 1 << 17
)

// Plug creates both interfaces, and leaves them down.
func Plug(nic, port End) (_ *Cable, err error) {
	c := &Cable{}
	if c.nic, err = nic.tap(unix.IFF_NAPI, unix.TUN_F_CSUM|unix.TUN_F_TSO4|unix.TUN_F_TSO6); err == nil {
		c.port, err = port.tap(0, 0)
	}
	if err == nil {
		err = nic.NS.Command("sh", "-c", fmt.Sprintf(`echo %d >"/sys/class/net/$0/gro_flush_timeout"`, coalesceNanos), nic.Name).Run()
	}
	if err != nil {
		c.Close()
		return nil, fmt.Errorf("plug %s of %s into %s: %w", nic.Name, nic.NS.Name, port.Name, err)
	}
	c.carrying.Go(func() { c.carry(c.nic, c.port) })
	c.carrying.Go(func() { c.carry(c.port, c.nic) })
	return c, nil
}

func (e End) tap(flags uint16, offloads int) (tap *os.File, err error) {
	request, err := unix.NewIfreq(e.Name)
	if err != nil {
		return nil, err
	}
	request.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_VNET_HDR | flags)
	err = e.NS.Do(func() error {
		fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		if err != nil {
			return fmt.Errorf("open /dev/net/tun: %w", err)
		}
		if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, request); err != nil {
			return errors.Join(err, unix.Close(fd))
		}
		tap = os.NewFile(uintptr(fd), e.Name) // only now can it be polled
		link := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Name: e.Name}}
		return errors.Join(unix.IoctlSetInt(fd, unix.TUNSETOFFLOAD, offloads), netlink.LinkSetHardwareAddr(link, e.MAC), netlink.LinkSetTxQLen(link, queueLength))
	})
	return tap, err
}

func (c *Cable) carry(from, to *os.File) {
	defer c.unplug()
	for frame := make([]byte, largestFrame); ; {
		n, err := from.Read(frame)
		if err != nil {
			return
		}
		_, _ = to.Write(frame[:n]) // an interface that is down receives nothing
	}
}

func (c *Cable) unplug() {
	_ = c.nic.Close()
	_ = c.port.Close()
}

// Close deletes both interfaces.
func (c *Cable) Close() {
	c.unplug()
	c.carrying.Wait()
}
