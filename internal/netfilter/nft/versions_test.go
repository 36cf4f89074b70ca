package nft_test

import (
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/debian"
	"github.com/sallyport/sallyport/e2e/ethernet"
	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
	floating "github.com/sallyport/sallyport/vip"
	"github.com/sallyport/sallyport/vip/fence"
	"github.com/sallyport/sallyport/vip/layer2"
	"github.com/sallyport/sallyport/vip/relay"
)

var update = flag.Bool("update", false, "rewrite the listings in testdata")

// everything is a table with every kind of set, match and action.
func everything(family inet.Family) nf.Table {
	addr := func(last int) netip.Addr {
		if family == inet.IPv6 {
			return netip.MustParseAddr(fmt.Sprintf("2001:db8::%d", last))
		}
		return netip.MustParseAddr(fmt.Sprintf("192.0.2.%d", last))
	}
	near, all := netip.PrefixFrom(addr(0), addr(0).BitLen()-6), netip.PrefixFrom(addr(0), 0).Masked()
	mark, tcps, udps := &nf.Masked{Value: 0x100, Mask: 0x1f00}, nf.Protocols{"tcp"}, nf.Protocols{"udp"}
	to := map[uint32]string{0x100: "one", 0x200: "two"}
	targets := [][]nf.Target{{{CIDR: near, Ports: []nf.ProtocolPorts{tcp(443, 444)}, Value: 0x100}, {CIDR: netip.PrefixFrom(addr(99), addr(0).BitLen()), Value: 0x200}}}
	pod := []nf.Source{{Addr: addr(70)}}
	endpoints := []netip.AddrPort{netip.AddrPortFrom(addr(70), 8443), netip.AddrPortFrom(addr(71), 8443)}
	return nf.Table{
		Name: "sally_all", Family: family,
		Sets:       []nf.Set{{Name: "peers", Addrs: []netip.Addr{addr(1)}}, {Name: "inner", Addrs: []netip.Addr{addr(70)}, Inner: true}},
		SocketSets: []nf.SocketSet{{Name: "taken", Sockets: []nf.Socket{{Addr: addr(70), Protocol: 17, Port: 5060}}}},
		SenderSets: []nf.SenderSet{{Name: "senders", Senders: []nf.Sender{{Inner: addr(70), Outer: addr(1)}}}},
		Classifiers: []nf.Classifier{
			{Name: "chains", Sources: pod, Classes: targets, DefaultTargets: []nf.Target{{CIDR: all, Value: 0x200}}},
			{Name: "marks", Sources: pod, Classes: targets, Except: []netip.Prefix{near, netip.PrefixFrom(addr(98), addr(0).BitLen())}},
			{Name: "callers", Inbound: true, Sources: []nf.Source{{Addr: addr(10), Protocol: 6, Port: 443}}, Classes: [][]nf.Target{{{CIDR: near, Value: 0x100}}}},
		},
		LoadBalancers: []nf.LoadBalancer{{Name: "called", Ports: []nf.BalancedPort{
			{Addr: addr(10), Protocol: 6, Port: 443, By: endpoints}, {Addr: addr(10), Protocol: 17, Port: 53, By: endpoints[:1], Affinity: time.Hour},
		}}},
		Chains: []nf.Chain{
			{Name: "raw", Hook: nf.PreroutingRaw, Early: true, Rules: []nf.Rule{
				{Match: nf.Match{Mark: mark, In: "eth0", DstLocal: true}, Action: nf.Zone{ID: 51}},
				{Match: nf.Match{NotMark: mark, NotIn: "eth0", Ping: nf.Original}, Action: nf.NoTrack{}, Why: "a reason"},
				{Match: nf.Match{NotSenders: "senders", InnerSrcSet: "inner", InnerDstSet: "inner"}, Action: nf.Drop{}},
				{Action: nf.GotoBySource{addr(1): "one"}},
				{Action: nf.GotoByDestination{addr(1): "one", addr(2): "two"}},
			}},
			{Name: "mangle", Hook: nf.PreroutingMangle, Rules: []nf.Rule{
				{Match: nf.Match{Src: addr(1), Dst: addr(2), SrcNet: near, DstNet: near}, Action: nf.SetMark(*mark)},
				{Match: nf.Match{SrcSet: "peers", NotSrcSet: "peers", DstSet: "peers", OriginalDstSet: "peers"}, Action: nf.SetConnMark{Value: 7, Mask: 0xffffffff}},
				{Match: nf.Match{Protocol: udps, NotSrcSocket: "taken", SrcPortIn: []uint16{53, 5353}}, Count: "seen"},
				{Match: nf.Match{Protocol: udps, NoDNSAnswer: true, DNSQuery: &nf.QueryName{Name: "api.payments.example", At: 20}}, Action: nf.Drop{}},
				{Match: nf.Match{Zone: 51, NotZone: 52, State: nf.MidStream, Direction: nf.Reply, ConnMark: mark, NotConnMark: mark}, Action: nf.Return{}},
				{Match: nf.Match{HostZone: true, State: nf.Established}, Action: nf.CountConnMark{Mask: 0xffff0000, Names: map[uint32]string{0x10000: "route_1"}}},
				{Match: nf.Match{State: nf.Invalid}, Action: nf.Goto{Chain: "one"}},
				{Action: nf.GotoByMark{Mask: 0x1f00, To: to}},
				{Action: nf.GotoByConnMark{Mask: 0x1f00, To: to}},
				{Action: nf.Classify{By: "chains", To: to}},
				{Action: nf.Classify{By: "marks"}},
				{Match: nf.Match{Unselected: "marks"}, Action: nf.Classify{By: "callers"}},
			}},
			{Name: "forward", Hook: nf.ForwardFilter, Rules: []nf.Rule{
				{Match: nf.Match{Protocol: tcps, Out: "eth0"}, Action: nf.ClampMSS{}},
				{Action: nf.MuteStates{}},
				{Match: nf.Match{Protocol: tcps}, Action: nf.ReportEnd{}},
				{Match: nf.Match{Protocol: tcps, NotOut: "eth0"}, Action: nf.Reset{}},
				{Match: nf.Match{Protocol: append(nf.ICMP(family), "sctp")}, Action: nf.Reject{}},
			}},
			{Name: "answer", Hook: nf.PreroutingNAT, Rules: []nf.Rule{{Action: nf.DNAT{By: "called"}}, {Action: nf.KeepDestination{}}}},
			{Name: "source", Hook: nf.PostroutingNAT, Rules: []nf.Rule{
				{Match: nf.Match{Protocol: tcps, SrcPorts: nf.Ports{First: 1, Last: 1023}, DstPort: 443, Percent: 25}, Action: nf.SNAT{To: addr(10), Ports: nf.Ports{First: 1024, Last: 29999}}},
				{Match: nf.Match{State: nf.New}, Action: nf.SNAT{To: addr(10)}},
				{Match: nf.Match{Out: "sally0"}, Action: nf.KeepSource{}},
				{Action: nf.Masquerade{}},
			}},
			{Name: "one"}, {Name: "two"},
		},
	}
}

// installAll installs every kind of table that Sallyport has.
func installAll(t *testing.T, s *ethernet.Station) {
	four, six := netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("2001:db8:2::10")
	log := slog.New(slog.DiscardHandler)
	ethernet.Must(t, s.NS.Do(func() error {
		a, err := nft.New(log)
		if err != nil {
			return err
		}
		return errors.Join(a.Apply(t.Context(), everything(inet.IPv4)), a.Apply(t.Context(), everything(inet.IPv6)))
	}))
	h, err := layer2.OpenAt(s.Handle)
	ethernet.Must(t, err)
	defer h.Close()
	f, err := fence.New(h)
	ethernet.Must(t, err)
	defer f.Stop()
	r, err := relay.New(h, []floating.VIP{{Addr: four, Interface: "eth0"}, {Addr: six, Interface: "eth0"}}, 4793, log)
	ethernet.Must(t, err)
	defer r.Stop()
	ethernet.Must(t, errors.Join(f.Install(t.Context(), []netip.Addr{four, six}, fence.Shortest+16*time.Millisecond), f.Guard(t.Context(), "eth0"),
		r.Up(t.Context(), four, []netip.Addr{four.Next()}), r.Up(t.Context(), six, nil)))
}

// digests match the digest in a rule's comment, which the listing makes redundant. ofTheHost matches what the kernel's
// configuration decides: a timeout in ticks, and the size of the neighbour queue.
var (
	digests   = regexp.MustCompile(` comment "[0-9a-f]{12}"|(comment ")[0-9a-f]{12} `)
	ofTheHost = regexp.MustCompile(`(timeout )\d+ms|("eth0" : )0x[0-9a-f]+`)
)

func TestEveryVersionOfNFTListsOurRules(t *testing.T) {
	programs := map[string]string{}
	for _, version := range []string{"1.0.6", "1.1.3"} {
		var err error
		if programs[version], err = debian.NFT(t.Context(), version); errors.Is(err, debian.ErrNotServed) {
			t.Skip(err)
		}
		ethernet.Must(t, err)
	}
	for version, program := range programs {
		t.Run(version, func(t *testing.T) {
			s := ethernet.New(t, "a")["a"]
			s.Sh(t, program+" 'table inet host { set blocked { type ipv4_addr; }; }'")
			installAll(t, s)
			s.Sh(t, program+" delete table inet host")
			saved := filepath.Join(t.TempDir(), "nftables.conf")
			s.Sh(t, program+" list ruleset > "+saved)
			s.Sh(t, "unshare --net sh -c 'ip link add eth0 type bridge && "+program+" -f "+saved+"'")
			got := ofTheHost.ReplaceAllString(digests.ReplaceAllString(s.Sh(t, program+" -s list ruleset"), "$1"), "$1$2…")
			file := "testdata/nft-" + version + ".txt"
			if *update {
				ethernet.Must(t, os.WriteFile(file, []byte(got), 0o644))
			}
			if want, err := os.ReadFile(file); err != nil || got != string(want) {
				t.Errorf("the listing is not %s (%v): run the test with -update, and review the difference\n%s", file, err, got)
			}
		})
	}
}

// Another nft may encode a rule differently, although it has the same comment.
func TestRulesFromASavedListingAreReplaced(t *testing.T) {
	s := ethernet.New(t, "a")["a"]
	saved := filepath.Join(t.TempDir(), "nftables.conf")
	a, err := nft.New(slog.New(slog.DiscardHandler))
	ethernet.Must(t, err)
	apply := func() error { return a.Apply(t.Context(), everything(inet.IPv4)) }
	pending := func() (all []nf.Pending) {
		ethernet.Must(t, s.NS.Do(func() (err error) {
			all, err = a.Pending(t.Context(), everything(inet.IPv4), nil)
			return err
		}))
		return all
	}
	ethernet.Must(t, s.NS.Do(apply))
	s.Sh(t, "nft list ruleset > "+saved+" && nft flush ruleset && nft -f "+saved)
	if len(pending()) == 0 {
		t.Error("the loaded rules count as Sallyport's own")
	}
	if ethernet.Must(t, s.NS.Do(apply)); len(pending()) > 0 {
		t.Errorf("after an apply: %v", pending())
	}
}
