package portowner

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"slices"
	"strconv"
	"strings"
)

// ClientUID returns the user whose socket on this host has the TCP connection from client to server.
func ClientUID(client, server netip.AddrPort) (int, error) {
	// An IPv6 socket can have an IPv4 connection.
	for file, form := range map[string]func(netip.Addr) netip.Addr{"tcp": netip.Addr.Unmap, "tcp6": as6} {
		table, err := os.ReadFile("/proc/thread-self/net/" + file)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return 0, err
		}
		from, to := procText(form(client.Addr()), client.Port()), procText(form(server.Addr()), server.Port())
		for line := range strings.Lines(string(table)) {
			// A closed socket has no inode, and the kernel may show it as root's.
			f := strings.Fields(line)
			isOfConnection := len(f) > 9 && f[1] == from && f[2] == to
			if isOfConnection && f[9] != "0" {
				return strconv.Atoi(f[7])
			}
		}
	}
	return 0, fmt.Errorf("no open socket of this host has the connection from %s", client)
}

func as6(a netip.Addr) netip.Addr { return netip.AddrFrom16(a.As16()) }

// procText formats an address and a port as /proc/net/tcp does: in hexadecimal, with each word in the host's byte order.
func procText(a netip.Addr, port uint16) string {
	var text strings.Builder
	for word := range slices.Chunk(a.AsSlice(), 4) {
		fmt.Fprintf(&text, "%08X", binary.NativeEndian.Uint32(word))
	}
	return fmt.Sprintf("%s:%04X", &text, port)
}
