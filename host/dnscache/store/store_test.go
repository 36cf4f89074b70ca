package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/dnscache/lookup"
	"github.com/sallyport/sallyport/host/holderapi"
)

const host = "api.partner.example"

var (
	vip, other = netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("192.0.2.11")
	partner    = netip.MustParseAddr("203.0.113.5")
)

func route(vip netip.Addr, hosts ...string) cluster.Route {
	r := cluster.Route{Name: "payments", VIPs: []netip.Addr{vip}}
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
		s.BeginApply()
		s.Applied()
	}})
	return s
}

func found(s *Store, vip netip.Addr, addrs ...netip.Addr) {
	s.Change(vip, func(b *dnscache.Cache) bool {
		return b.RecordAnswer(host, dnscache.Answer{Addrs: addrs, TTL: 5}, time.Now())
	})
}

func TestNoRestartAndNoOtherVIPForgetsWhatPodsWereTold(t *testing.T) {
	file := filepath.Join(t.TempDir(), "names.json")
	s := open(t, file)
	s.SetRoutes([]cluster.Route{route(vip, host)})
	found(s, vip, partner)
	again := open(t, file)
	again.SetRoutes([]cluster.Route{route(vip, host)})
	if got := fmt.Sprint(again.BeginApply()); got != "map[192.0.2.10:map[api.partner.example:[203.0.113.5]]]" {
		t.Errorf("after a restart: %s", got)
	}
	again.SetRoutes([]cluster.Route{route(other, host)})
	if got := fmt.Sprint(again.BeginApply()); got != "map[192.0.2.11:map[api.partner.example:[203.0.113.5]]]" {
		t.Errorf("with another VIP: %s", got)
	}
	again.SetRoutes(nil)
	if got := again.BeginApply(); len(got) > 0 {
		t.Errorf("without the route: %v", got)
	}
	for _, text := range []string{"", "{", `{"format":2}`, `{"format":1,"vips":{"192.0.2.10":null}}`, `{"format":1,"vips":{"192.0.2.10":{"names":null}}}`} {
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := open(t, file).BeginApply()[vip]; len(got) > 0 {
			t.Errorf("of %q: %v", text, got)
		}
	}
	odd := `{"format":1,"vips":{"192.0.2.10":{"names":{"a.example":null,"b.example":{"addresses":[{"address":""},{"address":"203.0.113.5"},{"address":"::ffff:203.0.113.6"}]}}}}}`
	if err := os.WriteFile(file, []byte(odd), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := fmt.Sprint(open(t, file).BeginApply()); got != "map[192.0.2.10:map[b.example:[203.0.113.5]]]" {
		t.Errorf("of what no gateway writes: %s", got)
	}
}

func TestNobodyIsToldBeforeItIsInForce(t *testing.T) {
	s := New(Config{File: filepath.Join(t.TempDir(), "names.json"), Log: slog.New(slog.DiscardHandler), Changed: func() {}})
	s.SetRoutes([]cluster.Route{route(vip, host)})
	found(s, vip, partner)
	told := func() int {
		cache, _, _ := s.AppliedCache(vip)
		if cache.Names[host] == nil {
			return 0
		}
		return len(cache.Names[host].Addresses)
	}
	if told() != 0 {
		t.Error("it is told before anybody took it")
	}
	s.BeginApply()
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
		} else if name == "failing.pay.example." {
			answer.Rcode = dns.RcodeServerFailure
		} else if q.Question[0].Qtype == dns.TypeA && name != "empty.pay.example." {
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
	serving := holderapi.Server{AppliedCache: holder.AppliedCache, OnPoll: func(_, agent netip.Addr) { heard <- agent },
		Log: slog.New(slog.DiscardHandler),
		Confirm: func(ctx context.Context, vip netip.Addr, claim dnscache.Claim) (dnscache.Name, error) {
			return holder.LookUp(ctx, vip, claim, resolver)
		}}
	client := holderapi.NewClient(holderapi.Agent, loopback, at)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 3)
	for _, run := range []func() error{
		func() error { return serving.Run(ctx, vip, at) },
		func() error {
			return holder.Run(ctx, func(ctx context.Context, vip netip.Addr) { holder.Refresh(ctx, vip, resolver) })
		},
		func() error {
			return follower.Run(ctx, func(ctx context.Context, vip netip.Addr) { follower.Follow(ctx, vip, client) })
		},
	} {
		go func() { ended <- run() }()
	}
	holder.SetRoutes(routes)
	follower.SetRoutes([]cluster.Route{route(vip, "*.pay.example")})
	resolved := func(n *dnscache.Name) bool { return n != nil && len(n.Addresses) > 0 }
	if err := holder.await(ctx, vip, host, resolved); err != nil {
		t.Error(err)
	}
	if from := await.From(t, heard); from != loopback {
		t.Errorf("%s was heard", from)
	}
	hears := func(name string) {
		t.Helper()
		if err := follower.await(ctx, vip, name, resolved); err != nil {
			t.Error(err)
		}
	}
	asks := func() {
		t.Helper()
		claim := dnscache.Claim{Name: "eu1.pay.example", Addrs: []netip.Addr{partner}}
		if err := follower.Confirm(ctx, vip, claim, client); err != nil || !follower.Steered(vip, claim.Name).Confirms(claim, time.Now()) {
			t.Errorf("the claim is not confirmed: %v", err)
		}
	}
	asks()
	follower.SetRoutes(routes) // later than the holder
	follower.Changed()
	hears(host)
	// A day after the last question the follower has forgotten the name, and the holder has not yet.
	holder.Change(vip, func(b *dnscache.Cache) bool {
		b.Shift(-25 * time.Hour)
		return false
	})
	follower.Change(vip, func(b *dnscache.Cache) bool {
		delete(b.Names, "eu1.pay.example")
		return true
	})
	asks()
	// The holder drops the name, as it does beyond the limit of a wildcard. The follower still steers to its address.
	holder.Change(vip, func(b *dnscache.Cache) bool {
		delete(b.Names, "eu1.pay.example")
		return true
	})
	if err := follower.await(ctx, vip, "eu1.pay.example", func(n *dnscache.Name) bool { return n == nil }); err != nil {
		t.Error(err)
	}
	if cache, _, _ := follower.AppliedCache(vip); cache.Names["eu1.pay.example"] == nil {
		t.Error("the follower no longer steers an address that pods may have cached")
	}
	asks()
	forged := dnscache.Claim{Name: "eu1.pay.example", Addrs: []netip.Addr{netip.MustParseAddr("198.51.100.66")}}
	if err := follower.Confirm(ctx, vip, forged, client); err != nil || holder.Steered(vip, forged.Name).Confirms(forged, time.Now()) {
		t.Errorf("a claim alone has added an address, or failed: %v", err)
	}
	if err := follower.Confirm(ctx, vip, dnscache.Claim{Name: "none.pay.example"}, client); err == nil || !strings.Contains(err.Error(), "NXDOMAIN") {
		t.Errorf("a name that does not exist: %v", err)
	}
	for name, reported := range map[string]bool{"none.pay.example": true, "empty.pay.example": true, "failing.pay.example": false} {
		if err := follower.Confirm(ctx, vip, dnscache.Claim{Name: name}, client); err == nil || errors.As(err, new(dnscache.LookupError)) != reported {
			t.Errorf("%s: %T %v; want a LookupError: %t", name, err, err, reported)
		}
	}
	cancel()
	for range 3 {
		if err := await.From(t, ended); err != nil {
			t.Error(err)
		}
	}
	client.Close()
}

func TestReplacedDestinationsOutliveARestart(t *testing.T) {
	file := filepath.Join(t.TempDir(), "names.json")
	byCIDR := []cluster.Route{{Name: "payments", VIPs: []netip.Addr{vip}, Destinations: []cluster.Destination{{CIDR: netip.PrefixFrom(partner, 32)}}}}
	byHost := []cluster.Route{route(vip, host)}
	for i, saved := range [][]cluster.Route{byCIDR, byHost} { // the edit happens while the program is down, and then it restarts
		s := New(Config{File: file, Routes: saved, Changed: func() {}, Log: slog.New(slog.DiscardHandler)})
		if got := s.SetRoutes(byHost)[0].Destinations; len(got) != 2 || got[1].CIDR.Addr() != partner {
			t.Errorf("start %d: the destinations are %v", i+1, got)
		}
		s.BeginApply()
		s.Applied()
	}
}

func TestAFollowerOffersItsOwnAddressesUntilItHasTheHoldersNewerOnes(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "names.json"))
	s.SetRoutes([]cluster.Route{route(vip, host)})
	found(s, vip, partner)
	holders := s.caches[vip].Clone()
	holders.RecordAnswer(host, dnscache.Answer{Addrs: []netip.Addr{partner.Next()}}, time.Now())
	s.holderCaches[vip] = holders
	if got := s.Steered(vip, host).Current(dnscache.IPv4); len(got) != 1 || got[0] != partner {
		t.Errorf("the current addresses are %v", got)
	}
}

func TestAFollowerAsksAStandInUntilTheHolderIsBack(t *testing.T) {
	follower := open(t, filepath.Join(t.TempDir(), "follower"))
	pool := route(vip, "*.pay.example")
	pool.VIPs = append(pool.VIPs, other)
	follower.SetRoutes([]cluster.Route{pool})
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	var resolver atomic.Value // the VIP whose holder serves the names
	resolver.Store(other)
	holders, clients := map[netip.Addr]*Store{}, map[netip.Addr]func() *holderapi.Client{}
	for _, v := range pool.VIPs {
		free, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		at := netip.MustParseAddrPort(free.Addr().String())
		free.Close()
		holders[v] = open(t, filepath.Join(t.TempDir(), "holder"))
		holders[v].SetRoutes([]cluster.Route{pool})
		clients[v] = func() *holderapi.Client { return holderapi.NewClient(holderapi.Agent, at.Addr(), at) }
		server := holderapi.Server{AppliedCache: holders[v].AppliedCache, Log: slog.New(slog.DiscardHandler), ServesCache: func(netip.Addr) bool { return resolver.Load() == v }}
		all.Go(func() { _ = server.Run(ctx, v, at) })
	}
	client := clients[vip]()
	defer client.Close()
	client.StandIns = func() []*holderapi.Client {
		return []*holderapi.Client{clients[follower.StandIns(vip)[0]]().ForVIP(vip)}
	}
	all.Go(func() { follower.Follow(ctx, vip, client) })
	finds := func(holder netip.Addr, name string) {
		holders[holder].Change(vip, func(b *dnscache.Cache) bool {
			return b.Add(name, "*.pay.example", dnscache.Answer{Addrs: []netip.Addr{partner}}, time.Now())
		})
	}
	for i, holder := range []netip.Addr{other, vip} {
		name := fmt.Sprintf("eu%d.pay.example", i)
		resolver.Store(holder)
		finds(holder, name)
		finds(other, "only-at-the-stand-in-"+name)
		await.True(t, "the names of the holder of "+holder.String(), func() bool { return follower.Steered(vip, name) != nil })
	}
}

func TestARouteThatIsCreatedAgainHasItsAddresses(t *testing.T) {
	file := filepath.Join(t.TempDir(), "names.json")
	pay := []cluster.Route{route(vip, host, "*.pay.example")}
	s := open(t, file)
	s.SetRoutes(pay)
	found(s, vip, partner)
	found(s, vip, partner.Next())
	s.Change(vip, func(b *dnscache.Cache) bool {
		return b.Add("eu.pay.example", "*.pay.example", dnscache.Answer{Addrs: []netip.Addr{partner.Prev()}}, time.Now())
	})
	want := fmt.Sprint(s.BeginApply())
	for _, restarts := range []bool{false, true} {
		s.SetRoutes(nil)
		if got := s.BeginApply(); len(got) > 0 {
			t.Errorf("without the route, the names in effect are %v", got)
		}
		if s.Applied(); restarts {
			s = open(t, file)
		}
		s.SetRoutes(pay)
		if got := fmt.Sprint(s.BeginApply()); got != want {
			t.Errorf("the addresses are %s, want %s (restart: %t)", got, want, restarts)
		}
		s.Applied()
	}
}

func TestATransitionToARememberedHostEndsWithoutAnotherApply(t *testing.T) {
	s := open(t, filepath.Join(t.TempDir(), "names.json"))
	s.SetRoutes([]cluster.Route{route(vip, host)})
	found(s, vip, partner)
	s.SetRoutes([]cluster.Route{{Name: route(vip, host).Name, VIPs: []netip.Addr{vip}, Destinations: []cluster.Destination{{CIDR: netip.PrefixFrom(partner, 32)}}}})
	if got := s.SetRoutes([]cluster.Route{route(vip, host)})[0].Destinations; len(got) != 2 || s.transitionEnds == nil {
		t.Errorf("the destinations are %v, and the timer that ends the replaced one is %v", got, s.transitionEnds)
	}
}
