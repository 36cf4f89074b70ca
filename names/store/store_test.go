package store

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/names"
	"github.com/sallyport/sallyport/names/endpoint"
	"github.com/sallyport/sallyport/names/lookup"
)

const host = "api.partner.example"

var (
	vip, other = netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11")
	partner    = netip.MustParseAddr("203.0.113.5")
)

func route(vip netip.Addr, hosts ...string) cluster.Route {
	r := cluster.Route{Name: "payments", VIP: vip}
	for _, h := range hosts {
		r.Destinations = append(r.Destinations, cluster.Destination{Host: h})
	}
	return r
}

// open has whatever changes in force at once.
func open(t *testing.T, file string) *Store {
	t.Helper()
	var s *Store
	s = New(Config{File: file, Log: slog.New(slog.NewTextHandler(t.Output(), nil)), Changed: func() {
		s.Take()
		s.Applied()
	}})
	return s
}

func found(s *Store, vip netip.Addr, addrs ...netip.Addr) {
	s.Change(vip, func(b *names.Book) bool { return b.Found(host, addrs, 5, time.Now()) })
}

func TestNoRestartAndNoOtherVIPForgetsWhatPodsWereTold(t *testing.T) {
	file := filepath.Join(t.TempDir(), "names.json")
	s := open(t, file)
	s.Want([]cluster.Route{route(vip, host)})
	found(s, vip, partner)
	again := open(t, file)
	again.Want([]cluster.Route{route(vip, host)})
	if got := fmt.Sprint(again.Take()); got != "map[192.0.2.10:map[api.partner.example:[203.0.113.5]]]" {
		t.Errorf("after a restart: %s", got)
	}
	again.Want([]cluster.Route{route(other, host)})
	if got := fmt.Sprint(again.Take()); got != "map[192.0.2.11:map[api.partner.example:[203.0.113.5]]]" {
		t.Errorf("with another VIP: %s", got)
	}
	again.Want(nil)
	if got := again.Take(); len(got) > 0 {
		t.Errorf("without the route: %v", got)
	}
	for _, text := range []string{"", "{", `{"format":2}`, `{"format":1,"vips":{"192.0.2.10":null}}`, `{"format":1,"vips":{"192.0.2.10":{"names":null}}}`} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := open(t, file).Take()[vip]; len(got) > 0 {
			t.Errorf("of %q: %v", text, got)
		}
	}
	odd := `{"format":1,"vips":{"192.0.2.10":{"names":{"a.example":null,"b.example":{"addresses":[{"address":""},{"address":"203.0.113.5"},{"address":"::ffff:203.0.113.6"}]}}}}}`
	if err := os.WriteFile(file, []byte(odd), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(open(t, file).Take()); got != "map[192.0.2.10:map[b.example:[203.0.113.5]]]" {
		t.Errorf("of what no gateway writes: %s", got)
	}
}

func TestNobodyIsToldBeforeItIsInForce(t *testing.T) {
	s := New(Config{File: filepath.Join(t.TempDir(), "names.json"), Log: slog.New(slog.DiscardHandler), Changed: func() {}})
	s.Want([]cluster.Route{route(vip, host)})
	found(s, vip, partner)
	told := func() int {
		book, _, _ := s.InForce(vip)
		if book.Names[host] == nil {
			return 0
		}
		return len(book.Names[host].Addresses)
	}
	if told() != 0 {
		t.Error("it is told before anybody took it")
	}
	s.Take()
	found(s, vip, partner, netip.MustParseAddr("203.0.113.6"))
	if told() != 0 {
		t.Error("it is told before it was applied")
	}
	s.Applied()
	if told() != 1 {
		t.Errorf("%d addresses are told, and 1 was taken", told())
	}
}

// TestFollowersHaveWhatTheHolderHas by HTTP and DNS on loopback.
func TestFollowersHaveWhatTheHolderHas(t *testing.T) {
	loopback := netip.MustParseAddr("127.0.0.1")
	socket, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{PacketConn: socket, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		answer := new(dns.Msg).SetReply(q)
		if name := q.Question[0].Name; name == "none.pay.example." {
			answer.Rcode = dns.RcodeNameError
		} else if q.Question[0].Qtype == dns.TypeA {
			answer.Answer = []dns.RR{&dns.A{Hdr: dns.RR_Header{Name: name, Rrtype: dns.TypeA, Class: dns.ClassINET, Ttl: 5}, A: partner.AsSlice()}}
		}
		_ = w.WriteMsg(answer)
	})}
	go server.ActivateAndServe()
	defer socket.Close()
	resolver := lookup.Resolver{Servers: []netip.AddrPort{netip.MustParseAddrPort(socket.LocalAddr().String())}}

	holder, follower := open(t, filepath.Join(t.TempDir(), "holder")), open(t, filepath.Join(t.TempDir(), "follower"))
	routes := []cluster.Route{route(vip, host, "*.pay.example")}
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	at := netip.MustParseAddrPort(free.Addr().String())
	free.Close()
	heard := make(chan netip.Addr, 100)
	serving := endpoint.Server{InForce: holder.InForce, Heard: func(_, agent netip.Addr) { heard <- agent }, Log: slog.New(slog.DiscardHandler),
		Ask: func(ctx context.Context, vip netip.Addr, name string) error {
			return holder.AskFor(ctx, vip, name, resolver)
		}}
	client := endpoint.NewClient(endpoint.Agent, loopback, at)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 3)
	for _, run := range []func() error{
		func() error { return serving.Run(ctx, vip, at) },
		func() error {
			return holder.Run(ctx, func(ctx context.Context, vip netip.Addr) { holder.Ask(ctx, vip, resolver) })
		},
		func() error {
			return follower.Run(ctx, func(ctx context.Context, vip netip.Addr) { follower.Follow(ctx, vip, client) })
		},
	} {
		go func() { ended <- run() }()
	}
	holder.Want(routes)
	follower.Want([]cluster.Route{route(vip, "*.pay.example")})
	if err := holder.Await(ctx, vip, host); err != nil {
		t.Error(err)
	}
	if from := <-heard; from != loopback {
		t.Errorf("%s was heard", from)
	}
	hears := func(name string) {
		t.Helper()
		if err := follower.Await(ctx, vip, name); err != nil {
			t.Error(err)
		}
	}
	asks := func() {
		t.Helper()
		if err := client.Ask(ctx, "eu1.pay.example"); err != nil {
			t.Error(err)
		}
		hears("eu1.pay.example")
	}
	asks()
	follower.Want(routes) // later than the holder
	follower.Changed()
	hears(host)
	// A day after the last question the follower has forgotten the name, and the holder has not yet.
	holder.Change(vip, func(b *names.Book) bool {
		b.Shift(-25 * time.Hour)
		return false
	})
	follower.Change(vip, func(b *names.Book) bool {
		delete(b.Names, "eu1.pay.example")
		return true
	})
	asks()
	for _, name := range []string{"none.pay.example", "www.other.example", "a.b.pay.example"} {
		if err := client.Ask(ctx, name); err == nil {
			t.Errorf("%s was found", name)
		}
	}
	cancel()
	for range 3 {
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}
	client.Close()
}
