// Package lookup asks DNS which addresses a name has.
package lookup

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"slices"
	"time"

	"github.com/miekg/dns"
)

// System is the file that lists this host's name servers. In a pod with dnsPolicy ClusterFirstWithHostNet they are the
// servers that other pods ask.
const System = "/etc/resolv.conf"

const (
	queryTimeout   = 2 * time.Second
	triesPerServer = 2
	udpSize        = 1232 // dnsflagday.net/2020
)

// Resolver asks Servers or, if there are none, the servers that System lists at the time of the question.
type Resolver struct{ Servers []netip.AddrPort }

// Addresses returns a name's sorted addresses of both families, and their TTL in seconds.
func (r Resolver) Addresses(ctx context.Context, name string) (addrs []netip.Addr, ttl uint32, err error) {
	var results [2]result
	done := make(chan struct{})
	go func() {
		defer close(done)
		results[1] = r.records(ctx, name, dns.TypeAAAA)
	}()
	results[0] = r.records(ctx, name, dns.TypeA)
	<-done
	if results[0].unanswered { // the IPv6 addresses alone would put the known IPv4 ones out of use
		return nil, 0, results[0].err
	}
	ttl = ^uint32(0)
	for _, one := range results {
		if len(one.addrs) > 0 {
			addrs, ttl = append(addrs, one.addrs...), min(ttl, one.ttl)
		}
	}
	if len(addrs) > 0 { // one family is enough: some servers fail on anything but IPv4
		slices.SortFunc(addrs, netip.Addr.Compare)
		return slices.Compact(addrs), ttl, nil
	}
	if results[0].err != nil {
		return nil, 0, results[0].err
	}
	return nil, 0, results[1].err
}

type result struct {
	addrs      []netip.Addr
	ttl        uint32
	err        error
	unanswered bool // no server said whether there are addresses
}

func (r Resolver) records(ctx context.Context, name string, kind uint16) (out result) {
	question := new(dns.Msg).SetQuestion(dns.Fqdn(name), kind)
	question.SetEdns0(udpSize, false)
	answer, server, err := r.Exchange(ctx, question)
	switch {
	case err != nil:
		out.err, out.unanswered = err, true
		return out
	case answer.Rcode != dns.RcodeSuccess:
		out.err = fmt.Errorf("%s has no address for %s (%s)", server, name, dns.RcodeToString[answer.Rcode])
		return out
	}
	out.ttl = ^uint32(0)
	for _, rr := range answer.Answer { // the TTLs of the CNAME records count too
		out.ttl = min(out.ttl, rr.Header().Ttl)
		var ip net.IP
		switch rr := rr.(type) {
		case *dns.A:
			ip = rr.A
		case *dns.AAAA:
			ip = rr.AAAA
		}
		if addr, ok := netip.AddrFromSlice(ip); ok {
			out.addrs = append(out.addrs, addr.Unmap())
		}
	}
	if len(out.addrs) == 0 {
		out.err = fmt.Errorf("%s has no address for %s", server, name)
	}
	return out
}

// Exchange asks the servers in turn, and returns the first answer with the server that gave it.
func (r Resolver) Exchange(ctx context.Context, question *dns.Msg) (*dns.Msg, netip.Addr, error) {
	servers, err := r.servers()
	if err != nil {
		return nil, netip.Addr{}, err
	}
	var errs []error
	for range triesPerServer {
		errs = nil
		for _, s := range servers {
			answer, err := exchange(ctx, question, s.String())
			switch {
			case err != nil:
				errs = append(errs, fmt.Errorf("%s does not answer: %w", s.Addr(), reason(err)))
			case answer.Rcode == dns.RcodeServerFailure || answer.Rcode == dns.RcodeRefused:
				errs = append(errs, fmt.Errorf("%s answers %s", s.Addr(), dns.RcodeToString[answer.Rcode]))
			default:
				return answer, s.Addr(), nil
			}
			if ctx.Err() != nil {
				return nil, netip.Addr{}, errors.Join(errs...)
			}
		}
	}
	return nil, netip.Addr{}, errors.Join(errs...)
}

// reason strips the port numbers from an error, so that the same failure always has the same text.
func reason(err error) error {
	var by *net.OpError
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		return errors.New("nothing came in time")
	case errors.As(err, &by):
		return by.Err
	}
	return err
}

// exchange asks one server by UDP, and again by TCP if the answer was truncated.
func exchange(ctx context.Context, question *dns.Msg, server string) (answer *dns.Msg, err error) {
	for _, by := range []string{"udp", "tcp"} {
		client := dns.Client{Net: by, Timeout: queryTimeout, UDPSize: udpSize}
		answer, _, err = client.ExchangeContext(ctx, question, server)
		if err != nil || !answer.Truncated {
			break
		}
	}
	return answer, err
}

func (r Resolver) servers() ([]netip.AddrPort, error) {
	if len(r.Servers) > 0 {
		return r.Servers, nil
	}
	config, err := dns.ClientConfigFromFile(System)
	if err != nil {
		return nil, fmt.Errorf("find out whom to ask: %w", err)
	}
	var servers []netip.AddrPort
	for _, s := range config.Servers {
		if addr, err := netip.ParseAddr(s); err == nil {
			servers = append(servers, netip.AddrPortFrom(addr, 53))
		}
	}
	if len(servers) == 0 {
		return nil, fmt.Errorf("%s names no server: give --names-server", System)
	}
	return servers, nil
}
