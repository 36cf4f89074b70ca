package answer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/names"
	"github.com/sallyport/sallyport/names/lookup"
)

var (
	vip, vip6 = netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("2001:db8:2::10")
	selected  = netip.MustParseAddr("10.244.1.10")
	others    = netip.MustParseAddr("10.244.1.11")
	young     = netip.MustParseAddr("10.244.1.12")
)

// server knows a partner at 203.0.113.1 to .9, which DNS had at .9 before, and at an IPv6 address.
func server(t testing.TB, second netip.Addr) *Server {
	book, now := names.Book{}, time.Now()
	book.Want([]string{"api.partner.example", "new.partner.example"})
	var addrs []netip.Addr
	route := cluster.PlannedRoute{Name: "payments", VIP: vip, Second: second, Hosts: []string{"api.partner.example", "new.partner.example", "*.pay.example"}}
	for i := byte(1); i < 10; i++ {
		addrs = append(addrs, netip.AddrFrom4([4]byte{203, 0, 113, i}))
	}
	addrs = append(addrs, netip.MustParseAddr("2001:db8:5::5"))
	for _, a := range addrs {
		route.Destinations = append(route.Destinations, cluster.Destination{CIDR: netip.PrefixFrom(a, a.BitLen()), Host: "api.partner.example"})
	}
	route.Destinations = append(route.Destinations, cluster.Destination{CIDR: netip.PrefixFrom(addrs[0], 32), Host: "*.pay.example"})
	book.Found("api.partner.example", append(slices.Clone(addrs), netip.MustParseAddr("10.96.0.1")), 1, now) // which no route may take
	book.Found("api.partner.example", slices.Delete(slices.Clone(addrs), 8, 9), 1, now)
	s := New(&Server{
		InForce: func(netip.Addr) (names.Book, uint64, <-chan struct{}) { return book, 1, nil },
		Ask:     func(context.Context, netip.Addr, string) error { return errors.New("nobody has it") },
		Others:  lookup.Resolver{Servers: []netip.AddrPort{clusterDNS(t)}},
		Log:     slog.New(slog.DiscardHandler),
	})
	s.Learn(cluster.Plan{Routes: []cluster.PlannedRoute{route}, Pods: []cluster.PlannedPod{{Addr: selected, Routes: []int{0}}}}, []netip.Addr{selected, others})
	return s
}

// clusterDNS has no addresses for anything.
func clusterDNS(t testing.TB) netip.AddrPort {
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &dns.Server{PacketConn: socket, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) { _ = w.WriteMsg(new(dns.Msg).SetReply(q)) })}
	go s.ActivateAndServe()
	t.Cleanup(func() { socket.Close() })
	return netip.MustParseAddrPort(socket.LocalAddr().String())
}

func TestAnswer(t *testing.T) {
	one := "203.0.113.1 203.0.113.2 203.0.113.3 203.0.113.4 203.0.113.5 203.0.113.6 203.0.113.7 203.0.113.8"
	for _, c := range []struct {
		pod    netip.Addr
		name   string
		kind   uint16
		second netip.Addr
		want   string
	}{
		{selected, "API.partner.Example.", dns.TypeA, netip.Addr{}, one},
		{young, "api.partner.example.", dns.TypeA, netip.Addr{}, one},
		{selected, "api.partner.example.", dns.TypeAAAA, netip.Addr{}, ""},
		{selected, "api.partner.example.", dns.TypeAAAA, vip6, "2001:db8:5::5"},
		{selected, "api.partner.example.", dns.TypeHTTPS, vip6, ""},
		{selected, "api.partner.example.", dns.TypeANY, vip6, ""},
		{selected, "new.partner.example.", dns.TypeA, vip6, "SERVFAIL"},
		{selected, "eu1.pay.example.", dns.TypeA, vip6, "SERVFAIL"},
		{selected, "api.partner.example.", dns.TypeTXT, vip6, "passed"},
		{others, "api.partner.example.", dns.TypeA, vip6, "passed"},
		{selected, "www.other.example.", dns.TypeA, vip6, "passed"},
	} {
		s := server(t, c.second)
		question := new(dns.Msg).SetQuestion(c.name, c.kind)
		answer := s.Answer(t.Context(), c.pod, question)
		var got []string
		for _, rr := range answer.Answer {
			if rr.Header().Name != c.name || rr.Header().Ttl != shortestTTL {
				t.Errorf("%s: %v", c.name, rr)
			}
			got = append(got, strings.Fields(rr.String())[4])
		}
		slices.Sort(got)
		text := strings.Join(got, " ")
		switch {
		case s.Counts().Passed > 0:
			text = "passed"
		case answer.Rcode != dns.RcodeSuccess:
			text = dns.RcodeToString[answer.Rcode]
		}
		if text != c.want || answer.Id != question.Id || !answer.Response {
			t.Errorf("%s asks for %s %s: %q, want %q", c.pod, c.name, dns.TypeToString[c.kind], text, c.want)
		}
	}
}

// TestTheHolderHearsOfNamesInUse, or it would forget a wildcard's name a day after the first question.
func TestTheHolderHearsOfNamesInUse(t *testing.T) {
	s := server(t, netip.Addr{})
	asked := 0
	s.Ask = func(context.Context, netip.Addr, string) error {
		asked++
		return errors.New("it is away")
	}
	book, _, _ := s.InForce(vip)
	book.Want([]string{"*.pay.example"})
	for _, c := range []struct {
		ago  time.Duration
		want int
	}{{time.Minute, 0}, {2 * time.Hour, 1}} {
		delete(book.Names, "eu1.pay.example")
		book.Add("eu1.pay.example", "*.pay.example", []netip.Addr{netip.MustParseAddr("203.0.113.1")}, 5, time.Now().Add(-c.ago))
		answer := s.Answer(t.Context(), selected, new(dns.Msg).SetQuestion("eu1.pay.example.", dns.TypeA))
		if len(answer.Answer) != 1 || asked != c.want {
			t.Errorf("%v after the last question it is asked %d times, want %d, and the pod is told %v", c.ago, asked, c.want, answer.Answer)
		}
	}
}

// FuzzAnswer takes what any pod may send, and what is packed goes back to it.
func FuzzAnswer(f *testing.F) {
	for _, kind := range []uint16{dns.TypeA, dns.TypeHTTPS, dns.TypeTXT} {
		text, err := new(dns.Msg).SetQuestion("api.partner.example.", kind).SetEdns0(1232, true).Pack()
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	s := server(f, vip6)
	f.Fuzz(func(t *testing.T, text []byte) {
		q := new(dns.Msg)
		if q.Unpack(text) != nil || len(q.Question) != 1 {
			return
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel() // nobody is asked
		answer := s.Answer(ctx, selected, q)
		answer.Truncate(dns.MinMsgSize)
		if packed, err := answer.Pack(); err != nil || len(packed) > dns.MinMsgSize {
			t.Error(fmt.Sprint(len(packed), err))
		}
	})
}
