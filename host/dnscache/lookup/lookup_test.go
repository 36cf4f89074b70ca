package lookup

import (
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/host/dnscache"
)

// serve answers on loopback, by UDP and TCP.
func serve(t *testing.T, answer func(q dns.Question, tcp bool) *dns.Msg) netip.AddrPort {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	socket, err := net.ListenPacket("udp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []*dns.Server{{Listener: listener}, {PacketConn: socket}} {
		s.Handler = dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
			if m := answer(q.Question[0], s.Listener != nil); m != nil {
				_ = w.WriteMsg(m.SetRcode(q, m.Rcode))
			}
		})
		started := make(chan bool)
		s.NotifyStartedFunc = func() { close(started) }
		go s.ActivateAndServe()
		await.From(t, started)
		t.Cleanup(func() { _ = s.Shutdown() })
	}
	return netip.MustParseAddrPort(listener.Addr().String())
}

func records(t *testing.T, lines ...string) *dns.Msg {
	t.Helper()
	m := new(dns.Msg)
	for _, line := range lines {
		rr, err := dns.NewRR(line)
		if err != nil {
			t.Fatal(err)
		}
		m.Answer = append(m.Answer, rr)
	}
	return m
}

func TestAddresses(t *testing.T) {
	many := make([]string, 200)
	for i := range many {
		many[i] = fmt.Sprintf("api.partner.example. 60 A 203.0.113.%d", i)
	}
	for _, c := range []struct {
		name   string
		answer func(q dns.Question, tcp bool) *dns.Msg
		want   string
		ttl    uint32
	}{
		{"both families", func(q dns.Question, _ bool) *dns.Msg {
			if q.Qtype == dns.TypeAAAA {
				return records(t, "api.partner.example. 20 AAAA 2001:db8:5::5")
			}
			return records(t, "api.partner.example. 300 CNAME edge.cdn.example.", "edge.cdn.example. 30 A 203.0.113.6", "edge.cdn.example. 40 A 203.0.113.5")
		}, "[203.0.113.5 203.0.113.6 2001:db8:5::5] [edge.cdn.example]", 20},
		{"a server that fails on IPv6", func(q dns.Question, _ bool) *dns.Msg {
			if q.Qtype == dns.TypeAAAA {
				return &dns.Msg{MsgHdr: dns.MsgHdr{Rcode: dns.RcodeServerFailure}}
			}
			return records(t, "api.partner.example. 0 A 203.0.113.5")
		}, "[203.0.113.5]", 0},
		{"a server that fails on IPv4", func(q dns.Question, _ bool) *dns.Msg {
			if q.Qtype == dns.TypeA {
				return &dns.Msg{MsgHdr: dns.MsgHdr{Rcode: dns.RcodeServerFailure}}
			}
			return records(t, "api.partner.example. 20 AAAA 2001:db8:5::5")
		}, "127.0.0.1 answers SERVFAIL", 0},
		{"more than a datagram has", func(q dns.Question, tcp bool) *dns.Msg {
			switch {
			case q.Qtype == dns.TypeAAAA:
				return new(dns.Msg)
			case !tcp:
				return &dns.Msg{MsgHdr: dns.MsgHdr{Truncated: true}}
			}
			return records(t, many...)
		}, "203.0.113.199", 60},
		{"no such name", func(dns.Question, bool) *dns.Msg { return &dns.Msg{MsgHdr: dns.MsgHdr{Rcode: dns.RcodeNameError}} },
			"127.0.0.1 has no address for api.partner.example (NXDOMAIN)", 0},
		{"no address", func(dns.Question, bool) *dns.Msg { return new(dns.Msg) }, "127.0.0.1 has no address for api.partner.example", 0},
		{"a broken server", func(dns.Question, bool) *dns.Msg { return &dns.Msg{MsgHdr: dns.MsgHdr{Rcode: dns.RcodeServerFailure}} }, "127.0.0.1 answers SERVFAIL", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			answer, err := Resolver{Servers: []netip.AddrPort{serve(t, c.answer)}}.Resolve(t.Context(), "api.partner.example", dnscache.BothFamilies)
			got, ttl := fmt.Sprint(answer.Addrs, answer.Targets), answer.TTL
			if err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, c.want) || ttl != c.ttl {
				t.Errorf("%s, %d, want %s, %d", got, ttl, c.want, c.ttl)
			}
		})
	}
}

func TestTheNextServerIsAskedAndTroubleHasOneText(t *testing.T) {
	dead, err := net.ListenPacket("udp", "127.0.0.1:0") // says nothing
	if err != nil {
		t.Fatal(err)
	}
	defer dead.Close()
	deaf := netip.MustParseAddrPort(dead.LocalAddr().String())
	lives := serve(t, func(dns.Question, bool) *dns.Msg { return records(t, "api.partner.example. 5 A 203.0.113.5") })
	resolve := func(servers ...netip.AddrPort) (dnscache.Answer, error) {
		return Resolver{Servers: servers}.Resolve(t.Context(), "api.partner.example", dnscache.IPv4)
	}
	failures := make(chan error)
	for range 2 {
		go func() {
			_, err := resolve(deaf)
			failures <- err
		}()
	}
	began := time.Now()
	if answer, err := resolve(deaf, lives); err != nil || len(answer.Addrs) != 1 || time.Since(began) < nextTryAfter {
		t.Errorf("%v, %v after %v", answer, err, time.Since(began))
	}
	slow := serve(t, func(dns.Question, bool) *dns.Msg {
		time.Sleep(2*nextTryAfter + nextTryAfter/4)
		return records(t, "api.partner.example. 5 A 203.0.113.5")
	})
	if _, err := resolve(slow); err != nil {
		t.Errorf("a slow server: %v", err)
	}
	if first, second := await.From(t, failures), await.From(t, failures); first == nil || second == nil || first.Error() != second.Error() {
		t.Errorf("%v, then %v", first, second)
	}
}
