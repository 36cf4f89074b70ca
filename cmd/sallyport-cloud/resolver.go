package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sallyport/sallyport/internal/safefile"
)

// useServersOf makes the process send its DNS queries to the servers in a resolv.conf. A gateway's pod passes the node's file.
// The cluster's DNS is no safe choice: it may have run on the very node whose failure makes the VIP move.
func useServersOf(file string) error {
	text, err := safefile.Read(file, 64<<10)
	if err != nil {
		return fmt.Errorf("--resolv-conf: %w", err)
	}
	var servers []netip.AddrPort
	for line := range strings.Lines(string(text)) {
		if words := strings.Fields(line); len(words) >= 2 && words[0] == "nameserver" {
			if addr, err := netip.ParseAddr(words[1]); err == nil {
				servers = append(servers, netip.AddrPortFrom(addr, 53))
			}
		}
	}
	if len(servers) == 0 {
		return fmt.Errorf("--resolv-conf %s: the file has no nameserver line with an IP address: give the node's /etc/resolv.conf", file)
	}
	var preferred atomic.Int32
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		if network != "udp" {
			return new(net.Dialer).DialContext(ctx, network, servers[preferred.Load()].String())
		}
		conn, err := net.ListenUDP("udp", nil)
		if err != nil {
			return nil, err
		}
		return &dnsExchange{UDPConn: conn, servers: servers, preferred: &preferred}, nil
	}}
	return nil
}

// nextServerAfter is how long a query waits for one server before it is also sent to the next.
const nextServerAfter = 500 * time.Millisecond

// dnsExchange sends one query to the servers in turn, and returns the first response. Go's resolver takes the number of
// attempts from the pod's own resolv.conf, and spends 5 s on each, so it would not get past a dead server in time.
type dnsExchange struct {
	*net.UDPConn
	servers   []netip.AddrPort
	preferred *atomic.Int32 // index of the server that responded last
	query     []byte
	deadline  time.Time
}

func (e *dnsExchange) SetDeadline(t time.Time) error { e.deadline = t; return nil }

// Write only stores the query. Read sends it.
func (e *dnsExchange) Write(query []byte) (int, error) {
	e.query = slices.Clone(query)
	return len(query), nil
}

func (e *dnsExchange) Read(response []byte) (int, error) {
	for next := int(e.preferred.Load()); time.Now().Before(e.deadline); next++ {
		_, _ = e.WriteToUDPAddrPort(e.query, e.servers[next%len(e.servers)]) // an unreachable server counts as a silent one
		if err := e.SetReadDeadline(time.Now().Add(nextServerAfter)); err != nil {
			return 0, err
		}
		n, from, err := e.ReadFromUDPAddrPort(response)
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			return 0, err
		}
		if i := slices.Index(e.servers, netip.AddrPortFrom(from.Addr().Unmap(), from.Port())); i >= 0 {
			e.preferred.Store(int32(i))
			return n, nil
		}
	}
	return 0, os.ErrDeadlineExceeded
}
