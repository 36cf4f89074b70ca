// Package probe makes one real connection, and reports which source address the server saw.
package probe

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"strconv"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cmd/sallyport/reflector"
	"github.com/sallyport/sallyport/host/trace"
)

// Config of a probe.
type Config struct {
	To      cluster.Packet
	Host    string // a hostname that takes the place of To.Dst
	EchoURL string // of a server that answers with its client's address; "": connect to To instead
	Timeout time.Duration
}

// greetingTimeout is how long a TCP destination has to send the address that it sees. Only a `sallyport reflect` server sends
// one.
const greetingTimeout = 2 * time.Second

// Run connects from the network namespace of the calling process.
func Run(ctx context.Context, c Config) trace.Probe {
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	var p trace.Probe
	if err := c.run(ctx, &p); err != nil {
		p.Error = err.Error()
	}
	if c.Host == "" && c.EchoURL == "" {
		p.Address = netip.AddrPort{} // no name was resolved, so the caller knows the address
	}
	return p
}

func (c Config) run(ctx context.Context, p *trace.Probe) error {
	if c.EchoURL != "" {
		return queryEchoService(ctx, c.EchoURL, p)
	}
	network := c.To.Protocol.String()
	if network == "sctp" {
		return fmt.Errorf("probe port %d/sctp: give a TCP or UDP port", c.To.Port)
	}
	address := net.JoinHostPort(cmp.Or(c.Host, c.To.Dst.String()), strconv.Itoa(int(c.To.Port)))
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	if err != nil {
		if failed, is := errors.AsType[*net.OpError](err); is {
			p.Address = addrPort(failed.Addr)
		}
		return err
	}
	defer conn.Close()
	p.Address = addrPort(conn.RemoteAddr())
	deadline, _ := ctx.Deadline()
	if c.To.Protocol == cluster.TCP {
		p.Connected = true
		p.SeenSource, err = reflector.ReadSource(conn, min(greetingTimeout, time.Until(deadline)))
		return err
	}
	if err := conn.SetDeadline(deadline); err != nil {
		return err
	}
	if _, err := conn.Write(reflector.UDPRequest()); err != nil {
		return err
	}
	line, err := bufio.NewReader(io.LimitReader(conn, 256)).ReadString('\n')
	if err != nil {
		return fmt.Errorf("no answer: %w", err)
	}
	p.Connected = true
	p.SeenSource = reflector.ParseSource(line).Addr()
	return nil
}

// addrPort returns the zero AddrPort for nil, which is the address of a dial whose name did not resolve.
func addrPort(addr net.Addr) netip.AddrPort {
	at, _ := netip.ParseAddrPort(fmt.Sprint(addr))
	return at
}
