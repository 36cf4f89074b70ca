// Package probe makes one real connection and reports which source address the outside saw.
package probe

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/inspect/reflect"
	"github.com/sallyport/sallyport/inspect/trace"
)

// Config of a probe.
type Config struct {
	To      cluster.Packet
	Host    string // a hostname that takes the place of To.Dst
	EchoURL string // of a server that answers with its client's address; "": To is asked
	Timeout time.Duration
}

// greetingTimeout is how long a TCP destination has to send the address that it sees. Only a reflector sends one.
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
		p.Address = netip.AddrPort{} // the caller has chosen it
	}
	return p
}

func (c Config) run(ctx context.Context, p *trace.Probe) error {
	if c.EchoURL != "" {
		return echo(ctx, c.EchoURL, p)
	}
	network := c.To.Protocol.String()
	if network == "sctp" {
		return fmt.Errorf("probe port %d/sctp: give a TCP or UDP port", c.To.Port)
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, net.JoinHostPort(cmp.Or(c.Host, c.To.Dst.String()), strconv.Itoa(int(c.To.Port))))
	if err != nil {
		if failed, is := errors.AsType[*net.OpError](err); is {
			p.Address = addrPort(failed.Addr)
		}
		return err
	}
	defer conn.Close()
	p.Address = addrPort(conn.RemoteAddr())
	deadline, _ := ctx.Deadline()
	if c.To.Protocol == cluster.UDP {
		if _, err := conn.Write(reflect.Question()); err != nil {
			return err
		}
	} else if soon := time.Now().Add(greetingTimeout); soon.Before(deadline) {
		deadline = soon
	}
	if err := conn.SetReadDeadline(deadline); err != nil {
		return err
	}
	line, err := bufio.NewReader(io.LimitReader(conn, 256)).ReadString('\n')
	if err != nil && c.To.Protocol == cluster.UDP {
		return fmt.Errorf("no answer: %w", err)
	}
	at, _ := netip.ParseAddrPort(strings.TrimSpace(line))
	p.Connected = true
	p.Seen = at.Addr().Unmap()
	return nil
}

// addrPort returns the zero AddrPort for nil, which is the address of a dial whose name did not resolve.
func addrPort(addr net.Addr) netip.AddrPort {
	at, _ := netip.ParseAddrPort(fmt.Sprint(addr))
	return at
}

// addressLike matches what may be an IPv4 or an IPv6 address.
var addressLike = regexp.MustCompile(`\b\d{1,3}(\.\d{1,3}){3}\b|\b[[:xdigit:]]{1,4}(:[[:xdigit:]]{0,4}){2,7}`)

// firstAddress finds an address in whatever a server wraps it in.
func firstAddress(text string) netip.Addr {
	for _, word := range addressLike.FindAllString(text, -1) {
		if addr, err := netip.ParseAddr(word); err == nil {
			return addr
		}
	}
	return netip.Addr{}
}

func echo(ctx context.Context, url string, p *trace.Probe) error {
	// After a redirect, the last connection is the one whose source the answer has.
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(got httptrace.GotConnInfo) { p.Address = addrPort(got.Conn.RemoteAddr()) }})
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return fmt.Errorf("--echo-url %s: %w", url, err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	p.Connected = true
	body, err := io.ReadAll(io.LimitReader(resp.Body, 1<<16))
	if err != nil {
		return err
	}
	p.Seen = firstAddress(string(body))
	return nil
}
