// Package lookup resolves a hostname by DNS.
package lookup

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
)

// ResolvConf is the file that lists this host's name servers. In a pod with dnsPolicy ClusterFirstWithHostNet they are the
// servers that other pods ask.
const ResolvConf = "/etc/resolv.conf"

const (
	// nextTryAfter is how long a query may be unanswered before the next server is asked, or the same one again. The
	// earlier queries stay open, so a slow server still counts.
	nextTryAfter   = time.Second
	triesPerServer = 2
	lookupTimeout  = 5 * time.Second // as long as the C library waits
	udpSize        = 1232            // dnsflagday.net/2020
	// maxTargets limits the CNAME targets of one name. Resolvers follow no more.
	maxTargets = 16
)

// Resolver asks Servers or, if there are none, the servers that ResolvConf lists at the time of the query.
type Resolver struct{ Servers []netip.AddrPort }

// Resolve looks up a name's addresses. If there are none, it returns an error, and an Answer that has only the name's CNAME
// targets.
func (r Resolver) Resolve(ctx context.Context, name string, family dnscache.Family) (dnscache.Answer, error) {
	queryTypes := map[dnscache.Family][]uint16{
		dnscache.BothFamilies: {dns.TypeA, dns.TypeAAAA}, dnscache.IPv4: {dns.TypeA}, dnscache.IPv6: {dns.TypeAAAA},
	}[family]
	results := make([]result, len(queryTypes))
	var all sync.WaitGroup
	for i, queryType := range queryTypes {
		all.Go(func() { results[i] = r.records(ctx, name, queryType) })
	}
	all.Wait()
	// The first query is the A query, unless only IPv6 is wanted. If it got no answer, fail: a result with only the IPv6
	// addresses would make the cache treat the known IPv4 addresses as gone.
	if results[0].unanswered {
		return dnscache.Answer{}, results[0].err
	}
	answer := dnscache.Answer{Family: family, TTL: math.MaxUint32}
	for _, one := range results {
		if len(one.Addrs) > 0 { // one family is enough: some servers fail on anything but IPv4
			answer.Addrs = append(answer.Addrs, one.Addrs...)
			answer.Targets = append(answer.Targets, one.Targets...)
			answer.TTL = min(answer.TTL, one.TTL)
		}
	}
	if len(answer.Addrs) == 0 {
		return dnscache.Answer{Targets: slices.Compact(slices.Sorted(slices.Values(results[0].Targets)))}, results[0].err
	}
	slices.Sort(answer.Targets)
	answer.Addrs, answer.Targets = cluster.SortedAddrs(answer.Addrs), slices.Compact(answer.Targets)
	return answer, nil
}

type result struct {
	dnscache.Answer
	err        error
	unanswered bool // no server said whether there are addresses
}

func (r Resolver) records(ctx context.Context, name string, queryType uint16) (out result) {
	query := new(dns.Msg).SetQuestion(dns.Fqdn(name), queryType)
	query.SetEdns0(udpSize, false)
	answer, server, err := r.firstAnswer(ctx, query)
	if err != nil {
		out.err, out.unanswered = err, true
		return out
	}
	out.TTL = math.MaxUint32
	for _, rr := range answer.Answer { // the TTLs of the CNAME records count too
		out.TTL = min(out.TTL, rr.Header().Ttl)
		if addr, is := AddressOf(rr); is {
			out.Addrs = append(out.Addrs, addr)
		} else if alias, is := rr.(*dns.CNAME); is && len(out.Targets) < maxTargets {
			out.Targets = append(out.Targets, Canonical(alias.Target))
		}
	}
	if answer.Rcode != dns.RcodeSuccess {
		out.Addrs, out.err = nil, fmt.Errorf("%w (%s)", dnscache.NoAddress(server, name), dns.RcodeToString[answer.Rcode])
	} else if len(out.Addrs) == 0 {
		out.err = dnscache.NoAddress(server, name)
	}
	return out
}

// AddressOf returns the address of an A or AAAA record. It converts an IPv4-mapped address (::ffff:192.0.2.1) to IPv4, because a
// client that connects to such an address sends IPv4 packets.
func AddressOf(rr dns.RR) (netip.Addr, bool) {
	var ip net.IP
	switch rr := rr.(type) {
	case *dns.A:
		ip = rr.A
	case *dns.AAAA:
		ip = rr.AAAA
	}
	addr, ok := netip.AddrFromSlice(ip)
	return addr.Unmap(), ok
}

// Canonical returns a name of a DNS message as routes spell it: in lower case, and without the final dot.
func Canonical(name string) string { return strings.TrimSuffix(strings.ToLower(name), ".") }

// firstAnswer asks the servers in turn, and returns the first answer with the server that gave it.
func (r Resolver) firstAnswer(ctx context.Context, query *dns.Msg) (*dns.Msg, netip.Addr, error) {
	servers, err := r.Addrs()
	if err != nil {
		return nil, netip.Addr{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	type reply struct {
		server int
		answer *dns.Msg
		err    error
	}
	tries := triesPerServer * len(servers)
	replies, errs := make(chan reply, tries), make([]error, len(servers))
	for sent, failed := 0, 0; failed < tries; {
		var next <-chan time.Time
		if sent < tries {
			go func(i int) {
				answer, err := exchange(ctx, query.Copy(), servers[i])
				replies <- reply{i, answer, err}
			}(sent % len(servers))
			sent, next = sent+1, time.After(nextTryAfter)
		}
		select {
		case <-next:
		case got := <-replies:
			if got.err == nil {
				return got.answer, servers[got.server].Addr(), nil
			}
			errs[got.server], failed = got.err, failed+1
		}
	}
	return nil, netip.Addr{}, errors.Join(errs...)
}

// reason strips the port numbers from an error, so that the same failure always has the same text.
func reason(err error) error {
	switch opErr, isOpErr := errors.AsType[*net.OpError](err); {
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded), errors.Is(err, net.ErrClosed):
		return errors.New("timeout")
	case isOpErr:
		return opErr.Err
	}
	return err
}

// exchange asks one server by UDP, and again by TCP if the answer was truncated.
func exchange(ctx context.Context, query *dns.Msg, server netip.AddrPort) (*dns.Msg, error) {
	answer, err := exchangeBy(ctx, "udp", query, server)
	if answer != nil && answer.Truncated { // a server may have cut it in the middle of a record
		answer, err = exchangeBy(ctx, "tcp", query, server)
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s does not answer: %w", server.Addr(), reason(err))
	case answer.Rcode == dns.RcodeFormatError && query.IsEdns0() != nil: // the server does not know EDNS (RFC 6891, 7)
		query.Extra = nil
		return exchange(ctx, query, server)
	case answer.Rcode != dns.RcodeSuccess && answer.Rcode != dns.RcodeNameError:
		return nil, fmt.Errorf("%s answers %s", server.Addr(), dns.RcodeToString[answer.Rcode])
	}
	return answer, nil
}

func exchangeBy(ctx context.Context, network string, query *dns.Msg, server netip.AddrPort) (*dns.Msg, error) {
	client := dns.Client{Net: network, Timeout: lookupTimeout, UDPSize: udpSize}
	conn, err := client.DialContext(ctx, server.String())
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	answer, _, err := client.ExchangeWithConnContext(ctx, query, conn)
	return answer, err
}

// Addrs returns the servers that the resolver asks.
func (r Resolver) Addrs() ([]netip.AddrPort, error) {
	if len(r.Servers) > 0 {
		return r.Servers, nil
	}
	config, err := dns.ClientConfigFromFile(ResolvConf)
	if err != nil {
		return nil, fmt.Errorf("find the DNS servers: %w", err)
	}
	var servers []netip.AddrPort
	for _, s := range config.Servers {
		if addr, err := netip.ParseAddr(s); err == nil {
			servers = append(servers, netip.AddrPortFrom(addr, 53))
		}
	}
	if len(servers) == 0 {
		return nil, fmt.Errorf("%s names no server: give --names-server", ResolvConf)
	}
	return servers, nil
}
