package main

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync/atomic"

	"github.com/sallyport/sallyport/internal/plainfile"
)

// useServersOf makes the process send its DNS queries to the servers in a resolv.conf. In a pod, that is the node's
// file: the cluster's DNS may have run on the node whose failure calls for the move.
func useServersOf(file string) error {
	text, err := plainfile.Read(file, 64<<10)
	if err != nil {
		return fmt.Errorf("--resolv-conf: %w", err)
	}
	var servers []string
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) >= 2 && words[0] == "nameserver" {
			if addr, err := netip.ParseAddr(words[1]); err == nil {
				servers = append(servers, netip.AddrPortFrom(addr, 53).String())
			}
		}
	}
	if len(servers) == 0 {
		return fmt.Errorf("--resolv-conf %s: the file has no nameserver line with an IP address: give the node's /etc/resolv.conf", file)
	}
	var dials atomic.Uint32 // a retry goes to the next server
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, servers[int(dials.Add(1)-1)%len(servers)])
	}}
	return nil
}
