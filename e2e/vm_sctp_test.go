//go:build vm

package e2e

import (
	"bufio"
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/lab"
)

// sctpSocket returns a one-to-one SCTP socket on a host, after prepare has connected it or made it listen. Go treats
// it as a TCP socket.
func (w *world) sctpSocket(host string, at netip.Addr, prepare func(fd int, at unix.Sockaddr) error) *os.File {
	w.t.Helper()
	family, address := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Addr: at.As16(), Port: sctpPort})
	if at.Is4() {
		family, address = unix.AF_INET, &unix.SockaddrInet4{Addr: at.As4(), Port: sctpPort}
	}
	ns, err := w.Namespace(host)
	w.must(err)
	var fd int
	w.must(ns.Do(func() (err error) {
		fd, err = unix.Socket(family, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, unix.IPPROTO_SCTP)
		return err
	}))
	w.must(prepare(fd, address))
	return os.NewFile(uintptr(fd), "sctp")
}

// serveSCTP has the partner send each client its address, and then echo.
func (w *world) serveSCTP(at netip.Addr) {
	w.t.Helper()
	f := w.sctpSocket(lab.PartnerHost, at, func(fd int, at unix.Sockaddr) error {
		if err := unix.Bind(fd, at); err != nil {
			return err
		}
		return unix.Listen(fd, 16)
	})
	defer f.Close()
	l, err := net.FileListener(f)
	w.must(err)
	w.t.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() {
				defer c.Close()
				fmt.Fprintln(c, c.RemoteAddr().(*net.TCPAddr).IP)
				_, _ = io.Copy(struct{ io.Writer }{c}, struct{ io.Reader }{c}) // not by splice(2)
			}()
		}
	}()
}

// associate opens an association from a pod, which the partner must see as the VIP. The returned function sends data,
// and waits for its echo.
func (w *world) associate(pod string, s side) (echo func(size int)) {
	w.t.Helper()
	f := w.sctpSocket(pod, s.partner, func(fd int, at unix.Sockaddr) error {
		for { // a signal of Go's runtime may interrupt it
			switch err := unix.Connect(fd, at); err {
			case unix.EINTR, unix.EALREADY:
				time.Sleep(pace)
			case unix.EISCONN:
				return nil
			default:
				return err
			}
		}
	})
	defer f.Close()
	c, err := net.FileConn(f)
	w.must(err)
	w.t.Cleanup(func() { c.Close() })
	r := bufio.NewReader(c)
	if seen, err := r.ReadString('\n'); err != nil || strings.TrimSpace(seen) != s.vip.String() {
		w.t.Fatalf("the partner sees %s as %q, %v", pod, seen, err)
	}
	return func(size int) {
		w.t.Helper()
		sent, got, began := make([]byte, size), make([]byte, size), time.Now()
		_, _ = rand.Read(sent)
		_, err := c.Write(sent)
		w.must(err)
		if _, err := io.ReadFull(r, got); err != nil || !bytes.Equal(got, sent) {
			w.t.Fatalf("%s from %s: the echo differs: %v", s.name, pod, err)
		}
		w.t.Logf("%s from %s: the echo of %d bytes took %v", s.name, pod, size, time.Since(began).Round(time.Millisecond))
	}
}

// Associations are not replicated: after a failover, the pod's next HEARTBEAT makes the new holder track one.
func TestVMNetworkSCTP(t *testing.T) {
	w := prepareFor(t, lab.Options{}, families)
	for _, s := range families {
		w.serveSCTP(s.partner)
	}
	w.eachNode(func(j int, _ string) { w.run(selected(j), "sysctl -qw net.sctp.hb_interval=1000") }) // instead of 30 s
	tr := beginTour(w, families)
	var open []func(int)
	for _, s := range families {
		holder := w.holderOf(s.vip)
		for _, j := range []int{holder, w.Others(holder)[0]} {
			echo := w.associate(selected(j), s)
			echo(20_000)
			open = append(open, echo)
		}
	}
	tr.step("failover", (*tour).failsOver)
	for _, echo := range open {
		echo(100)
	}
	for _, s := range families {
		w.associate(selected(1), s)(100)
	}
	w.noLeak()
}
