// Package portowner finds the process that uses a port, for error messages, and the user of a local client.
package portowner

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// firstUnprivilegedPort is the default of net.ipv4.ip_unprivileged_port_start.
const firstUnprivilegedPort = 1024

// PortTaken annotates an error from binding a port. To EADDRINUSE it adds the process that has the port, as far as /proc
// shows it. To EACCES for a privileged port it adds advice. It returns other errors unchanged. network is "udp" or "tcp".
func PortTaken(err error, network string, port uint16) error {
	if errors.Is(err, syscall.EACCES) && port < firstUnprivilegedPort {
		return fmt.Errorf("%w: ports below %d need CAP_NET_BIND_SERVICE: choose a higher port, or add that capability",
			err, firstUnprivilegedPort)
	}
	if !errors.Is(err, syscall.EADDRINUSE) {
		return err
	}
	if who := portOwner("/proc", network, port); who != "" {
		return fmt.Errorf("%w: %s port %d is in use by %s", err, strings.ToUpper(network), port, who)
	}
	return err
}

// portOwner describes the process that has the port, or returns "" if the port is free by now.
func portOwner(proc, network string, port uint16) string {
	for _, file := range []string{network, network + "6"} {
		// Read the thread's table, not the process's: the two may be in different network namespaces.
		table, err := os.ReadFile(filepath.Join(proc, "thread-self/net", file))
		if err != nil {
			continue
		}
		inode, uid, found := socketOn(string(table), port)
		if !found {
			continue
		}
		if who := socketOwner(proc, inode); who != "" {
			return who
		}
		// The kernel's own sockets, of tunnels, cannot be told from those of a hidden process.
		return fmt.Sprintf("a process of user %s outside of this container, or a tunnel device (ss -lntup and ip -d link on the host show it)", uid)
	}
	return ""
}

// socketOn finds the socket on a port in a table of /proc/net. It uses these columns (proc(5)): the local address in
// hexadecimal, the user and the inode. It skips sockets without an inode, such as those in TIME_WAIT.
func socketOn(table string, port uint16) (inode, uid string, found bool) {
	suffix := fmt.Sprintf(":%04X", port)
	for line := range strings.Lines(table) {
		f := strings.Fields(line)
		if len(f) > 9 && strings.HasSuffix(f[1], suffix) && f[9] != "0" {
			return f[9], f[7], true
		}
	}
	return "", "", false
}

// socketOwner describes the process that has the socket open, or returns "" if none is visible.
func socketOwner(proc, inode string) string {
	fds, _ := filepath.Glob(filepath.Join(proc, "[0-9]*/fd/*"))
	for _, fd := range fds {
		if to, err := os.Readlink(fd); err != nil || to != "socket:["+inode+"]" {
			continue
		}
		pid := filepath.Base(filepath.Dir(filepath.Dir(fd)))
		name, _ := os.ReadFile(filepath.Join(proc, pid, "comm"))
		if n, _ := strconv.Atoi(pid); n == os.Getpid() {
			return "this process itself"
		}
		return fmt.Sprintf("%s (process %s)", strings.TrimSpace(string(name)), pid)
	}
	return ""
}
