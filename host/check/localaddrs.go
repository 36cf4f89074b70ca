package check

import (
	"fmt"
	"net"
	"net/netip"
)

// LocalAddrs returns the addresses of all interfaces.
func LocalAddrs() (map[netip.Addr]bool, error) {
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return nil, fmt.Errorf("list the node's addresses: %w", err)
	}
	local := make(map[netip.Addr]bool, len(addrs))
	for _, addr := range addrs {
		if p, err := netip.ParsePrefix(addr.String()); err == nil {
			local[p.Addr()] = true
		}
	}
	return local, nil
}
