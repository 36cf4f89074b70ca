package inspector

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/host/dnscache/lookup"
)

var (
	vip, vip6                  = netip.MustParseAddr("192.0.2.10"), netip.MustParseAddr("2001:db8:2::10")
	fourOnly, dualStack, other = netip.MustParseAddr("10.244.1.10"), netip.MustParseAddr("10.244.1.11"), netip.MustParseAddr("10.244.1.12")
	young, clusterDNS          = netip.MustParseAddr("10.244.1.13"), netip.MustParseAddr("10.96.0.10")
)

// holder stands for the store and the VIP's holder: it looks claims up in a fixed zone.
type holder struct {
	dnscache.Cache
	claims []string
}

var zone = map[string][]string{
	"api.partner.example": {"203.0.113.1", "203.0.113.2", "2001:db8:5::1"},
	"eu.pay.example":      {"203.0.113.3"},
	"a.b.deep.example":    {"203.0.113.4"},
}

func (h *holder) Steered(_ netip.Addr, name string) *dnscache.Name { return h.Names[name] }

func (h *holder) LeadingTo(target string) (all []string) {
	for name, n := range h.Names {
		if n.HasTargets([]string{target}) {
			all = append(all, name)
		}
	}
	return all
}

func (h *holder) Confirm(_ context.Context, _ netip.Addr, c dnscache.Claim) error {
	h.claims = append(h.claims, c.Name)
	answer := dnscache.Answer{Targets: []string{"edge." + strings.Split(c.Name, ".")[0] + ".cdn.example"}}
	for _, text := range zone[c.Name] {
		answer.Addrs = append(answer.Addrs, netip.MustParseAddr(text))
	}
	if len(answer.Addrs) == 0 {
		return dnscache.LookupError("NXDOMAIN")
	}
	h.Add(c.Name, "", answer, time.Now())
	return nil
}

func inspector() (*Inspector, *holder, []cluster.PlannedRoute) {
	hosts := []string{"api.partner.example", "private.partner.example", "*.pay.example", "**.deep.example"}
	destinations := []cluster.Destination{{CIDR: netip.MustParsePrefix("198.18.0.0/24")}}
	for _, h := range hosts {
		destinations = append(destinations, cluster.Destination{Host: h})
	}
	h := &holder{}
	h.SetHosts(hosts)
	in := New(h, func() {})
	plan := cluster.Plan{
		Routes: []cluster.PlannedRoute{{Name: "four", Hosts: hosts}, {Name: "dual", Hosts: hosts}},
		Pods:   []cluster.PlannedPod{{Addr: fourOnly, Routes: []int{0}}, {Addr: dualStack, Routes: []int{1}}},
	}
	routes := []cluster.Route{{Name: "four", VIPs: []netip.Addr{vip}, Destinations: destinations}, {Name: "dual", VIPs: []netip.Addr{vip, vip6}, Destinations: destinations}}
	in.SetRoutes(routes, plan, []netip.Addr{fourOnly, dualStack, other})
	return in, h, plan.Routes
}

// message builds a response from "NAME TYPE; RECORD; …". A record after + is additional, and TC sets that flag.
func message(t testing.TB, text string) []byte {
	t.Helper()
	parts := strings.Split(text, "; ")
	name, kind, _ := strings.Cut(parts[0], " ")
	m := new(dns.Msg).SetQuestion(name+".", dns.StringToType[kind])
	m.Response, m.Compress = true, true
	for _, line := range parts[1:] {
		if line == "TC" {
			m.Truncated = true
			continue
		}
		line, additional := strings.CutPrefix(line, "+")
		rr, err := dns.NewRR(line)
		if err != nil {
			t.Fatal(err)
		}
		if additional {
			m.Extra = append(m.Extra, rr)
		} else {
			m.Answer = append(m.Answer, rr)
		}
	}
	wire, err := m.Pack()
	if err != nil {
		t.Fatal(err)
	}
	return wire
}

func describe(t *testing.T, v Verdict) string {
	t.Helper()
	if v.Replacement == nil {
		return map[bool]string{false: "unchanged", true: "dropped"}[v.Unsafe]
	}
	var m dns.Msg
	if err := m.Unpack(v.Replacement); err != nil {
		t.Fatal(err)
	}
	words := []string{dns.RcodeToString[m.Rcode]}
	for _, rr := range slices.Concat(m.Answer, m.Extra) {
		if addr, is := lookup.AddressOf(rr); is {
			words = append(words, fmt.Sprint(addr, "/", rr.Header().Ttl))
		} else {
			words = append(words, dns.TypeToString[rr.Header().Rrtype])
		}
	}
	if v.Unsafe {
		words = append(words, "(required)")
	}
	return strings.Join(words, " ")
}

func TestVerdicts(t *testing.T) {
	const api, signature = "api.partner.example", " 9 RRSIG A 13 3 9 20300101000000 20200101000000 1 partner.example. AAAA"
	for _, c := range []struct {
		name          string
		pod           netip.Addr
		response      string
		want, claimed string
	}{
		{"a host", fourOnly, api + " A; " + api + " 9 A 203.0.113.2", "unchanged", api},
		{"mixed case", fourOnly, "API.Partner.example A; api.PARTNER.example 9 A 203.0.113.2", "unchanged", api},
		{"another name", fourOnly, "www.other.example A; www.other.example 9 A 198.51.100.1", "unchanged", ""},
		{"a pod without the route", other, api + " A; " + api + " 9 A 198.51.100.1", "unchanged", ""},
		{"no address", fourOnly, api + " TXT; " + api + " 9 TXT x", "unchanged", ""},
		{"any depth", fourOnly, "a.b.deep.example A; a.b.deep.example 9 A 203.0.113.4", "unchanged", "a.b.deep.example"},
		{"too deep for *", fourOnly, "a.eu.pay.example A; a.eu.pay.example 9 A 198.51.100.1", "unchanged", ""},
		{"an alias", fourOnly, "bank.svc A; bank.svc 9 CNAME eu.pay.example; eu.pay.example 9 CNAME edge.eu.cdn.example; edge.eu.cdn.example 9 A 203.0.113.3", "unchanged", "eu.pay.example"},
		{"a target that the holder lacks", fourOnly, "bank.svc A; bank.svc 9 CNAME eu.pay.example; eu.pay.example 9 CNAME x.example; x.example 9 A 203.0.113.3",
			"NOERROR CNAME 203.0.113.3/9 (required)", "eu.pay.example"},
		{"only a CNAME", dualStack, "eu.pay.example AAAA; eu.pay.example 9 CNAME edge.eu.cdn.example", "unchanged", "eu.pay.example"},
		{"only a CNAME that the holder lacks", dualStack, "eu.pay.example AAAA; eu.pay.example 9 CNAME x.example", "NOERROR (required)", "eu.pay.example"},
		{"a CNAME of a name without addresses", fourOnly, "key.pay.example CNAME; key.pay.example 9 CNAME x.example", "unchanged", "key.pay.example"},
		{"a signed TTL of a week", fourOnly, api + " A; " + api + " 604800 A 203.0.113.1; " + api + signature, "NOERROR 203.0.113.1/43200 RRSIG", api},
		{"signed IPv6 without a VIP", fourOnly, api + " AAAA; " + api + " 9 AAAA 2001:db8:5::1; " + api + strings.Replace(signature, " A ", " AAAA ", 1), "unchanged", api},
		{"records out of order", fourOnly, "bank.svc A; eu.pay.example 9 A 203.0.113.3; bank.svc 9 CNAME eu.pay.example", "unchanged", "eu.pay.example"},
		{"a CNAME loop", fourOnly, api + " A; " + api + " 9 CNAME x.example; x.example 9 CNAME " + api, "NOERROR (required)", api},
		{"an SRV target", fourOnly, "_db._tcp.x SRV; _db._tcp.x 9 SRV 0 0 1 eu.pay.example; +eu.pay.example 9 A 203.0.113.3", "unchanged", "eu.pay.example"},
		{"another address", fourOnly, api + " A; " + api + " 9 A 203.0.113.1; " + api + " 9 A 198.51.100.1; " + api + signature, "NOERROR 203.0.113.1/9 203.0.113.2/9 (required)", api},
		{"an address under another owner", fourOnly, api + " A; x.example 9 A 198.51.100.1", "NOERROR 203.0.113.1/9 (required)", api},
		{"an IPv4-mapped address", dualStack, api + " AAAA; " + api + " 9 AAAA ::ffff:198.51.100.1", "NOERROR 2001:db8:5::1/9 (required)", api},
		{"a name that the holder lacks", fourOnly, "private.partner.example A; private.partner.example 9 A 10.9.9.9", "SERVFAIL (required)", "private.partner.example"},
		{"the same, within a cidr", fourOnly, "private.partner.example A; private.partner.example 9 A 198.18.0.9", "unchanged", "private.partner.example"},
		{"a family that the holder lacks", dualStack, "eu.pay.example AAAA; eu.pay.example 9 AAAA 2001:db8::9", "NOERROR (required)", "eu.pay.example"},
		{"IPv6 with its VIP", dualStack, api + " AAAA; " + api + " 9 AAAA 2001:db8:5::1", "unchanged", api},
		{"IPv6 without a VIP", fourOnly, api + " AAAA; " + api + " 9 AAAA 2001:db8:5::1", "NOERROR", api},
		{"a pod that is not known yet", young, api + " AAAA; " + api + " 9 AAAA 2001:db8:5::1", "unchanged", api},
		{"a TTL of a week", fourOnly, api + " A; " + api + " 604800 A 203.0.113.1", "NOERROR 203.0.113.1/43200", api},
		{"truncated", fourOnly, api + " A; TC", "NOERROR 203.0.113.1/5 203.0.113.2/5", api},
		{"HTTPS", fourOnly, api + " HTTPS; " + api + " 9 HTTPS 1 . alpn=h2", "unchanged", ""},
		{"HTTPS with a hint", fourOnly, api + " HTTPS; " + api + " 9 HTTPS 1 . ipv4hint=198.51.100.1", "NOERROR (required)", api},
		{"HTTPS with the host's addresses", dualStack, api + " HTTPS; " + api + " 9 HTTPS 1 . ipv4hint=203.0.113.1 ipv6hint=2001:db8:5::1", "unchanged", api + " " + api},
		{"HTTPS with a target", fourOnly, "_8443._https." + api + " HTTPS; _8443._https." + api + " 9 HTTPS 0 x.example.", "NOERROR (required)", ""},
	} {
		in, h, _ := inspector()
		got := describe(t, in.Inspect(t.Context(), c.pod, clusterDNS, message(t, c.response)))
		if claimed := strings.Join(h.claims, " "); got != c.want || claimed != c.claimed {
			t.Errorf("%s: %s after claims for %q, want %s after %q", c.name, got, claimed, c.want, c.claimed)
		}
	}
}

func TestAClientThatFollowsACNAMEItselfGetsSteeredAddresses(t *testing.T) {
	in, h, _ := inspector()
	in.Inspect(t.Context(), fourOnly, clusterDNS, message(t, "eu.pay.example CNAME; eu.pay.example 9 CNAME edge.eu.cdn.example"))
	got := describe(t, in.Inspect(t.Context(), fourOnly, clusterDNS, message(t, "edge.eu.cdn.example A; edge.eu.cdn.example 9 A 198.51.100.1")))
	if got != "NOERROR 203.0.113.3/9 (required)" {
		t.Errorf("%s after claims for %v", got, h.claims)
	}
}

func TestAKnownAddressDoesNotWaitForTheHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, h, _ := inspector()
		for i, want := range []int{1, 1, 2} { // the holder is reminded of a wildcard's name once in a while
			in.Inspect(t.Context(), fourOnly, clusterDNS, message(t, "eu.pay.example A; eu.pay.example 9 A 203.0.113.3"))
			if len(h.claims) != want {
				t.Errorf("response %d: %d claims, want %d", i+1, len(h.claims), want)
			}
			time.Sleep(40 * time.Minute)
		}
	})
}

func TestAliasesAreRemembered(t *testing.T) {
	in, _, _ := inspector()
	for _, name := range []string{"bank.shop.svc.cluster.local", "eu.pay.example.shop.svc.cluster.local", `odd\"name.example`} {
		in.Inspect(t.Context(), fourOnly, clusterDNS, message(t, name+" A; "+name+" 9 CNAME eu.pay.example; eu.pay.example 9 A 203.0.113.3"))
	}
	if got := fmt.Sprint(in.Aliases.List()); got != "[bank.shop.svc.cluster.local]" {
		t.Error(got)
	}
	for i := range 2 * maxAliases {
		in.Aliases.add(fmt.Sprint("alias-", i), nil)
	}
	if got := in.Aliases.List(); len(got) != maxAliases || !slices.Contains(got, "bank.shop.svc.cluster.local") {
		t.Errorf("%d aliases", len(got))
	}
}

func TestFindings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, _, routes := inspector()
		told := func(name, addr string) {
			in.Inspect(t.Context(), fourOnly, clusterDNS, message(t, name+" A; "+name+" 9 A "+addr))
		}
		reports := func(when string, found []cluster.Problem, words string) {
			t.Helper()
			if got := fmt.Sprint(found); len(found) > 0 != (words != "") || !strings.Contains(got, words) {
				t.Errorf("%s: %s, want %q", when, got, words)
			}
		}
		told("private.partner.example", "10.9.9.9")
		reports("no address", in.Findings.Problems("n1", routes), "10.9.9.9 for private.partner.example, which the VIP's holder could not confirm (NXDOMAIN), so the pod got no address")
		reports("without the route", in.Findings.Problems("n1", nil), "")
		told("api.partner.example", "198.51.100.1")
		reports("one disagreement", in.Findings.Problems("n1", routes), "")
		time.Sleep(disagreeFor)
		told("api.partner.example", "198.51.100.1")
		reports("a lasting disagreement", in.Findings.Problems("n1", routes), "the gateways' addresses instead")
		told("api.partner.example", "203.0.113.1")
		reports("agreement", in.Findings.Problems("n1", routes), "")
		told("a.eu.pay.example", "198.51.100.1")
		reports("too deep", in.Findings.Notes("n1", routes), "write **.pay.example")
		time.Sleep(reportedFor + time.Second)
		reports("later", in.Findings.Notes("n1", routes), "")
	})
}

func TestRecordsAfterADamagedOneAreInspected(t *testing.T) {
	in, _, _ := inspector()
	wire := message(t, `api.partner.example A; api.partner.example 9 TXT "ab"; api.partner.example 9 A 198.51.100.1`)
	wire[strings.Index(string(wire), "\x02ab")] = 200 // the text claims to be longer than its record
	wire[7]++                                         // and a third answer is missing
	if got := describe(t, in.Inspect(t.Context(), fourOnly, clusterDNS, wire)); got != "NOERROR 203.0.113.1/9 (required)" {
		t.Error(got)
	}
}

// Whatever comes, what is delivered for the route's name has no address but the holder's and the route's cidr.
func FuzzInspect(f *testing.F) {
	f.Add(message(f, "api.partner.example A; api.partner.example 9 CNAME x.example; x.example 9 A 198.51.100.1; +x.example 9 AAAA ::1"))
	f.Add(message(f, "api.partner.example HTTPS; api.partner.example 9 HTTPS 1 . ipv4hint=198.51.100.1"))
	f.Add(message(f, "eu.pay.example A; TC"))
	f.Fuzz(func(t *testing.T, wire []byte) {
		in, h, _ := inspector()
		verdict := in.Inspect(t.Context(), fourOnly, clusterDNS, wire)
		if verdict.Replacement != nil {
			wire = verdict.Replacement
		} else if verdict.Unsafe {
			return
		}
		var m dns.Msg
		if m.Unpack(wire) != nil || !m.Response || m.Opcode != dns.OpcodeQuery || len(m.Question) != 1 ||
			m.Question[0].Name != "api.partner.example." || m.Question[0].Qtype != dns.TypeA {
			return
		}
		for _, rr := range m.Answer {
			if addr, is := lookup.AddressOf(rr); is && !h.Names["api.partner.example"].MayOffer(addr, time.Now()) && !netip.MustParsePrefix("198.18.0.0/24").Contains(addr) {
				t.Errorf("%s is delivered", rr)
			}
		}
	})
}

// Each VIP's holder finds other addresses for a name that rotates. The pod gets some that both routes have.
func TestTwoRoutesWithOneNameShareItsAddresses(t *testing.T) {
	const name = "api.partner.example"
	other := netip.MustParseAddr("192.0.2.11")
	in := New(twoHolders{}, func() {})
	routes := []cluster.Route{
		{Name: "https", VIPs: []netip.Addr{vip}, Destinations: []cluster.Destination{{Host: name, Ports: []cluster.Port{{Protocol: cluster.TCP, First: 443, Last: 443}}}}},
		{Name: "rest", VIPs: []netip.Addr{other}, Destinations: []cluster.Destination{{Host: name}}},
	}
	in.SetRoutes(routes, cluster.Plan{Routes: []cluster.PlannedRoute{{Name: "https"}, {Name: "rest"}}, Pods: []cluster.PlannedPod{{Addr: fourOnly, Routes: []int{0, 1}}}}, nil)
	if got := describe(t, in.Inspect(t.Context(), fourOnly, clusterDNS, message(t, name+" A; "+name+" 9 A 198.51.100.1"))); got != "NOERROR 203.0.113.10/9 (required)" {
		t.Error(got)
	}
}

// twoHolders each know one address, which ends like their VIP.
type twoHolders struct{}

func (twoHolders) Steered(vip netip.Addr, _ string) *dnscache.Name {
	return &dnscache.Name{Addresses: []dnscache.Address{{Addr: netip.AddrFrom4([4]byte{203, 0, 113, vip.As4()[3]})}}}
}
func (twoHolders) LeadingTo(string) []string                                 { return nil }
func (twoHolders) Confirm(context.Context, netip.Addr, dnscache.Claim) error { return nil }

// awayHolder never answers.
type awayHolder struct{ *holder }

func (awayHolder) Confirm(ctx context.Context, _ netip.Addr, _ dnscache.Claim) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestAResponseThatTheHolderLeavesWaitingIsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in, h, _ := inspector()
		in.names = awayHolder{h}
		began := time.Now()
		verdict := in.Inspect(t.Context(), fourOnly, clusterDNS, message(t, "eu.pay.example A; eu.pay.example 9 A 203.0.113.3"))
		if got := describe(t, verdict); got != "SERVFAIL (required)" || !verdict.Late || time.Since(began) != holdTimeout {
			t.Errorf("%s after %v, late: %t", got, time.Since(began), verdict.Late)
		}
	})
}

func TestNoTargetPassesWhileTheHolderIsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct{ kind, rest, want string }{
			{"CNAME", "", "SERVFAIL (required)"},
			{"A", "", "SERVFAIL (required)"},
			{"A", "; TC", "NOERROR (required)"},              // by TCP, the address may turn out to be within the cidr
			{"A", "; x.example 9 A 198.18.0.9", "unchanged"}, // within the route's cidr
			{"AAAA", "", "NOERROR (required)"},               // musl would fail the whole lookup for a SERVFAIL
			{"AAAA", "; x.example 9 AAAA 2001:db8::9", "NOERROR (required)"},
			{"TXT", "; x.example 9 TXT x", "NOERROR TXT (required)"},
			{"HTTPS", "; x.example 9 HTTPS 1 . alpn=h2", "NOERROR HTTPS (required)"},
		} {
			in, h, _ := inspector()
			in.names = awayHolder{h}
			response := "eu.pay.example " + c.kind + "; eu.pay.example 9 CNAME x.example" + c.rest
			if got := describe(t, in.Inspect(t.Context(), fourOnly, clusterDNS, message(t, response))); got != c.want {
				t.Errorf("%s: the pod gets %s, want %s", response, got, c.want)
			}
		}
	})
}
