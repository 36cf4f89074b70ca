package portowner

import (
	"net"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/sallyport/sallyport/e2e/hosttest"

	"github.com/sallyport/sallyport/e2e/netns"
)

func TestSocketOnAPort(t *testing.T) {
	const table = `  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:1F90 0200007F:C350 06 00000000:00000000 03:00000F0A 00000000     0        0 0 3 0000000000000000
   1: 0100007F:1F91 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 11 1 0000000000000000 100 0 0 10 0
   2: 00000000:1F90 00000000:0000 0A 00000000:00000000 00:00000000 00000000    65        0 12 1 0000000000000000 100 0 0 10 0
`
	if inode, uid, found := socketOn(table, 8080); !found || inode != "12" || uid != "65" {
		t.Errorf("inode %s of user %s, %v", inode, uid, found)
	}
	if inode, _, found := socketOn(table, 808); found {
		t.Errorf("found inode %s", inode)
	}
}

func TestPortTakenNamesTheProcess(t *testing.T) {
	netns.Test(t)
	tcp, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer tcp.Close()
	port := uint16(tcp.Addr().(*net.TCPAddr).Port)
	_, again := net.Listen("tcp", tcp.Addr().String())
	if got := PortTaken(again, "tcp", port).Error(); !strings.Contains(got, "TCP port "+strconv.Itoa(int(port))+" is in use by this process itself") {
		t.Error(got)
	}
	if got := PortTaken(again, "udp", port).Error(); got != again.Error() {
		t.Errorf("nobody has the UDP port, yet: %v", got)
	}
	if got := PortTaken(syscall.EACCES, "tcp", port).Error(); got != syscall.EACCES.Error() {
		t.Errorf("another error became %v", got)
	}
	if got := PortTaken(syscall.EACCES, "tcp", 80).Error(); !strings.Contains(got, "CAP_NET_BIND_SERVICE") {
		t.Errorf("the denial of port 80 has no fix: %v", got)
	}

	// Another process: a shell's own file descriptor, inherited.
	file, err := tcp.(*net.TCPListener).File()
	if err != nil {
		t.Fatal(err)
	}
	other := exec.Command("sleep", "600")
	other.ExtraFiles = append(other.ExtraFiles, file)
	if err := other.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = other.Process.Kill()
		_ = other.Wait()
	}()
	file.Close()
	tcp.Close()
	if got := PortTaken(again, "tcp", port).Error(); !strings.Contains(got, "is in use by sleep (process "+strconv.Itoa(other.Process.Pid)+")") {
		t.Error(got)
	}

	hosttest.Sh(t, "ip link add their0 type vxlan id 7 dstport 4793 dev lo; ip link set their0 up")
	if got := PortTaken(syscall.EADDRINUSE, "udp", 4793).Error(); !strings.Contains(got, "UDP port 4793 is in use by a process of user 0 outside of this container, or a tunnel device") {
		t.Error(got)
	}
}
