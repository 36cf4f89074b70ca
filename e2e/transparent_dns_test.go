package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/dnscache/lookup"
)

var (
	familyWithoutVIP = intend("DNS: address family without a VIP")
	rotatedAddresses = intend("DNS: addresses that the holder does not find")
	longTTL          = intend("DNS: TTL above 12 hours")
	filledTruncation = intend("DNS: truncated response")
	serviceBindings  = intend("DNS: HTTPS and SVCB records")
	_                = intend("DNS: delay")
)

const (
	dnsWorkers = 6
	// heldAtMost is how long an agent waits for the holder. A later response may have been released without the holder.
	heldAtMost = 3 * time.Second
)

var (
	nodeLocalDNS = netip.MustParseAddr("169.254.20.10") // on every node, and exempt from conntrack
	steeredDNS   = netip.MustParseAddr("198.19.255.53") // a partner's, reached through the VIP
)

func nthPartner(n int, v6 bool) netip.Addr {
	n = 1 + n%(1<<17-512)
	addr := netip.AddrFrom4([4]byte{198, byte(18 + n>>16), byte(n >> 8), byte(n)})
	if v6 {
		return lab.Twin(addr)
	}
	return addr
}

// dnsLab has pod-j-1 on a route with both families, pod-3-2 on one with IPv4 only, and pod-1-2 on none.
func dnsLab(t *testing.T) (*world, *quirkyServer) {
	at := netip.AddrPortFrom(lab.OutsideAddr(3), dnsPort)
	w := newWorld(t, lab.Options{VIPs: []netip.Addr{theVIP, theVIP6}, Env: []string{"SALLYPORT_NAMES_SERVER=" + at.String()}})
	server := &quirkyServer{names: map[string]*dnsName{}}
	run := func(host, script string, args ...any) {
		_, err := w.Exec(host, "sh", "-ec", fmt.Sprintf(script, args...))
		w.must(err)
	}
	run(lab.Router, "ip route add %s via %s; ip route add %s via %s", dnsPartners, lab.PublicAddr, lab.TwinRange(dnsPartners), lab.Twin(lab.PublicAddr))
	run(lab.PartnerHost, "ip route add local %s dev lo; ip -6 route add local %s dev lo", dnsPartners, lab.TwinRange(dnsPartners))
	w.serveDNS(lab.NodeName(3), at, server)
	w.serveDNS(lab.NodeName(3), netip.AddrPortFrom(lab.Twin(at.Addr()), 53), server)
	w.serveDNS(lab.PartnerHost, netip.AddrPortFrom(steeredDNS, 53), server)
	for j := 1; j <= 3; j++ {
		w.proxy(j, "nftables", service{"udp", clusterDNS, 53, at.String()}, service{"tcp", clusterDNS, 53, at.String()})
		run(lab.NodeName(j), `ip addr add %[1]s/32 dev lo; nft 'table ip cache { chain in { type filter hook prerouting priority raw; ip daddr %[1]s notrack; }
			chain out { type filter hook output priority raw; ip saddr %[1]s notrack; }; }'`, nodeLocalDNS)
		w.serveDNS(lab.NodeName(j), netip.AddrPortFrom(nodeLocalDNS, 53), server)
		if w.Options.Cilium != "" { // Cilium follows the node's addresses
			w.restartCilium(j)
		}
	}
	hosts := fmt.Sprintf(`{cidr: %s/32}, {host: "*.pay.example"}`, steeredDNS)
	for i := range dnsWorkers {
		hosts += fmt.Sprintf(", {host: api%d.partner.example}", i)
	}
	for name, vips := range map[string]string{"payments": fmt.Sprintf("vips: [%q, %q]", theVIP, theVIP6), "four": "vip: " + theVIP.String()} {
		w.must(w.Manifests.WriteRoute(name, fmt.Sprintf("%s\nnamespaceSelector: {}\ndestinations: [%s]\n", vips, hosts)))
		w.must(w.Manifests.WriteRoute(name+"-deep", vips+"\nnamespaceSelector: {}\ndestinations: [{host: '**.deep.example'}]\n"))
	}
	for j := 1; j <= 3; j++ {
		w.must(w.Annotate(selected(j), "payments,payments-deep"))
	}
	w.must(w.Annotate(unselected(3), "four,four-deep"))
	w.begin()
	w.moving()
	w.awaitHolder(1, 2, 3)
	return w, server
}

// dnsCase is one name, and how a pod resolves it.
type dnsCase struct {
	pod     string
	server  netip.Addr
	network string
	udpSize uint16 // 0: no EDNS
	kind    uint16
	name    string
	how     string // the name belongs to a route; "" if it does not
	dnsName
}

func (c dnsCase) String() string {
	return fmt.Sprintf("%s asks %s by %s (EDNS size %d) for %s %s (a route's name: %q; %d addresses, TTL %d, %s)",
		c.pod, c.server, c.network, c.udpSize, dns.TypeToString[c.kind], c.name, c.how, c.addrs, c.ttl, c.quirk)
}

// newDNSCase draws a case and puts its names into the server. host is an exact host that no other case uses meanwhile.
func newDNSCase(r *rand.Rand, server *quirkyServer, id, host string) dnsCase {
	c := dnsCase{
		pod:     pick(r, selected(1), selected(2), selected(3), unselected(3)),
		server:  pick(r, clusterDNS, clusterDNS, nodeLocalDNS, steeredDNS, lab.Twin(lab.OutsideAddr(3))),
		network: pick(r, "udp", "udp", "tcp"), udpSize: pick[uint16](r, 0, 1232, 4096),
		kind:    pick(r, dns.TypeA, dns.TypeA, dns.TypeA, dns.TypeA, dns.TypeAAAA, dns.TypeAAAA, dns.TypeTXT, dns.TypeHTTPS),
		dnsName: dnsName{addrs: pick(r, 1, 1, 1, 1, 2, 2, 3, 8, 12, 12, 40, 120), ttl: pick[uint32](r, 0, 5, 300, 300, 604800), quirk: pick(r, quirks...)},
		how:     pick(r, "itself", "itself", "itself", "alias", "autopath", "SRV target", "CNAME query", ""),
	}
	c.name = pick(r, host, id+".pay.example", id+".pay.example", "a.b."+id+".deep.example")
	if c.how == "" {
		c.name = pick(r, id+".other.example", "a."+id+".pay.example")
	}
	if c.quirk == rotating {
		// An exact host would keep the next case from its own addresses for a minute.
		c.name, c.addrs = strings.Replace(c.name, host, id+".pay.example", 1), min(c.addrs, 8)
	}
	if c.quirk == silentOnAAAA {
		c.kind = dns.TypeA
	}
	last := c.name
	for hop := range pick(r, 0, 0, 1, 3) {
		next := fmt.Sprintf("hop-%d.%s.cdn.example", hop, id)
		server.set(next, c.dnsName)
		server.set(last, dnsName{cname: next, ttl: 60})
		last = next
	}
	server.set(last, c.dnsName)
	switch target := c.name; {
	case c.how == "alias":
		c.name = id + ".shop.svc.cluster.local"
		server.set(c.name, dnsName{cname: target, ttl: 5})
	case c.how == "autopath":
		c.name += ".shop.svc.cluster.local"
		server.set(c.name, dnsName{cname: target, ttl: 5})
	case c.how == "SRV target" && last == target:
		c.name, c.kind = "_db._tcp."+id+".other.example", dns.TypeSRV
		server.set(c.name, dnsName{srvTarget: target, ttl: 5})
	case c.how == "CNAME query" && last != target && c.quirk != silentOnAAAA:
		c.kind = dns.TypeCNAME
	}
	if r.IntN(4) == 0 {
		c.name = strings.ToUpper(c.name[:len(c.name)/2]) + c.name[len(c.name)/2:]
	}
	return c
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

// exchangeDNS returns the response's bytes.
func (w *world) exchangeDNS(pod string, c dnsCase, timeout time.Duration) (wire []byte, err error) {
	query := new(dns.Msg).SetQuestion(c.name+".", c.kind)
	if query.Id = 1; c.udpSize > 0 {
		query.SetEdns0(c.udpSize, false)
	}
	ns, err := w.Namespace(pod)
	if err != nil {
		return nil, err
	}
	var conn *dns.Conn
	if err := ns.Do(func() (err error) {
		conn, err = dns.DialTimeout(c.network, netip.AddrPortFrom(c.server, 53).String(), await.Limit)
		return err
	}); err != nil {
		return nil, err
	}
	defer conn.Close()
	conn.UDPSize = dns.MaxMsgSize
	_ = conn.SetDeadline(time.Now().Add(timeout))
	if err := conn.WriteMsg(query); err != nil {
		return nil, err
	}
	return conn.ReadMsgHeader(nil)
}

// compareDNS resolves a name in a selected and an unselected pod, and returns how their responses differ. The selected
// pod then connects to addresses that it got: the partner must see the VIP.
func (w *world) compareDNS(c dnsCase) error {
	direct, err := w.exchangeDNS(unselected(1), c, heldAtMost)
	if err != nil {
		return fmt.Errorf("the unselected pod: %w", err)
	}
	through, err := w.exchangeDNS(c.pod, c, heldAtMost)
	var want, got dns.Msg
	if err := errors.Join(err, want.Unpack(direct), got.Unpack(through)); err != nil {
		return err
	}
	if !bytes.Equal(direct, through) {
		if excused := c.excuse(&want, &got); want.String() != got.String() || len(excused) == 0 {
			return fmt.Errorf("apart from %q, the responses differ:\nunselected: %s\nselected: %s", excused, &want, &got)
		}
		_ = got.Unpack(through)
	}
	addrs := addressesIn(&got)
	for _, addr := range slices.Compact(append(addrs[:min(1, len(addrs)):min(1, len(addrs))], addrs[max(0, len(addrs)-1):]...)) {
		as, err := w.connect(c.pod, addr, await.Limit)
		switch vip := map[bool]netip.Addr{false: theVIP, true: theVIP6}[addr.Is6()].String(); {
		case c.how != "" && c.pod == unselected(3) && addr.Is6():
			if !errors.Is(err, syscall.ECONNREFUSED) {
				return fmt.Errorf("%s has no VIP, and sees %q: %v, want a rejection", addr, as, err)
			}
		case err != nil || (as == vip) != (c.how != ""):
			return fmt.Errorf("%s sees %q: %v", addr, as, err)
		}
	}
	switch {
	case got.Truncated && c.network == "udp":
		c.network = "tcp"
		return w.compareDNS(c)
	case c.kind == dns.TypeCNAME && len(got.Answer) > 0:
		c.name, c.kind = lookup.Canonical(got.Answer[0].(*dns.CNAME).Target), dns.TypeA
		return w.compareDNS(c)
	}
	return nil
}

// addressesIn returns the addresses that a client could connect to.
func addressesIn(m *dns.Msg) (addrs []netip.Addr) {
	for _, rr := range slices.Concat(m.Answer, m.Extra) {
		if addr, is := lookup.AddressOf(rr); is {
			addrs = append(addrs, addr)
		} else if https, is := rr.(*dns.HTTPS); is {
			addrs = append(addrs, netip.MustParseAddr(https.Value[0].String()))
		}
	}
	return addrs
}

// excuse takes the intended differences that apply to the case out of the two responses, and returns them.
func (c dnsCase) excuse(want, got *dns.Msg) (excused []difference) {
	edit := func(d difference, m *dns.Msg, remove func(dns.RR) bool) {
		excused, m.Answer, m.Extra = append(excused, d), slices.DeleteFunc(m.Answer, remove), slices.DeleteFunc(m.Extra, remove)
	}
	of := func(kinds ...uint16) func(dns.RR) bool {
		return func(rr dns.RR) bool { return slices.Contains(kinds, rr.Header().Rrtype) }
	}
	if c.quirk == rotating { // the server itself answers each pod differently
		for _, m := range []*dns.Msg{want, got} {
			edit(rotatedAddresses, m, func(rr dns.RR) bool {
				switch rr := rr.(type) {
				case *dns.A:
					rr.A = nil
				case *dns.AAAA:
					rr.AAAA = nil
				}
				return of(dns.TypeHTTPS)(rr)
			})
		}
	}
	if c.how == "" {
		return excused
	}
	if c.network == "tcp" { // a changed response keeps its length
		got.Extra = slices.DeleteFunc(got.Extra, of(dns.TypeNULL))
	}
	if c.ttl > 43200 {
		for _, m := range []*dns.Msg{want, got} {
			edit(longTTL, m, func(rr dns.RR) bool {
				if of(dns.TypeA, dns.TypeAAAA)(rr) {
					rr.Header().Ttl = 43200
				}
				return false
			})
		}
	}
	if c.pod == unselected(3) && c.kind == dns.TypeAAAA && len(addressesIn(got)) == 0 {
		edit(familyWithoutVIP, want, of(dns.TypeAAAA))
	}
	if want.Truncated && len(addressesIn(want)) == 0 {
		edit(filledTruncation, got, of(dns.TypeA, dns.TypeAAAA))
	}
	// The holder cannot resolve the target. The host may still have the addresses of an earlier case.
	if unresolvable := c.quirk == missing || c.quirk == failing || c.quirk == refusing; unresolvable && c.kind == dns.TypeCNAME && len(got.Answer) == 0 {
		edit(rotatedAddresses, want, of(dns.TypeCNAME))
		if c.quirk != missing && got.Rcode == dns.RcodeServerFailure { // the name is new, and may have addresses
			want.Rcode = got.Rcode
		}
	}
	if c.kind == dns.TypeHTTPS && len(addressesIn(got)) == 0 {
		edit(serviceBindings, want, of(dns.TypeHTTPS))
	}
	return excused
}

// TestTransparentDNS asks the same generated zones from a selected and an unselected pod, with a handover meanwhile.
// It runs alone: each name needs two applies within heldAtMost, and beside six other labs one apply can take that long.
func TestTransparentDNS(t *testing.T) {
	// The addresses stay for a day, and each one makes the next change slower. So a lab serves only some seeds.
	for batch := range slices.Chunk(seeds(t), 2*dnsWorkers) {
		t.Run(fmt.Sprintf("%d-%d", batch[0], batch[len(batch)-1]), func(t *testing.T) { compareDNSOf(t, batch) })
	}
}

func compareDNSOf(t *testing.T, seeds []uint64) {
	const casesOfSeed = 8
	w, server := dnsLab(t)
	var workers sync.WaitGroup
	defer workers.Wait()
	for worker := range dnsWorkers {
		workers.Go(func() {
			// The handover drops the waiting responses once on each of two nodes (docs/guides/fqdn.md), and a resolver asks again.
			droppable := 2
			for i := worker; i < len(seeds); i += dnsWorkers {
				r := rand.New(rand.NewPCG(seeds[i], 53))
				for n := range casesOfSeed {
					c := newDNSCase(r, server, fmt.Sprintf("s%d-%d", seeds[i], n), fmt.Sprintf("api%d.partner.example", worker))
					err := w.compareDNS(c)
					for ; droppable > 0 && c.network == "udp" && errors.Is(err, os.ErrDeadlineExceeded); droppable-- {
						err = w.compareDNS(c)
					}
					if err != nil {
						t.Errorf("%s=%d, case %d: %s: %v", seedsVariable, seeds[i], n, c, err)
					}
				}
			}
		})
	}
	w.await(func() error {
		_, err := w.handOver(w.holder())
		return err
	})
}

// A resolver that keeps its socket to a DNS server behind the VIP must not escape inspection by the fast path.
func TestTransparentDNSOnALongLivedSocket(t *testing.T) {
	t.Parallel()
	w, server := dnsLab(t)
	server.set("www.other.example", dnsName{addrs: 1})
	for _, network := range []string{"udp", "tcp"} {
		for j := 1; j <= 3; j++ {
			r := w.resolverAt(selected(j), network, steeredDNS)
			if network == "udp" {
				r = r.lossy()
			}
			for _, i := range variants(1, []int{0, 1, 2}) {
				for range 40 {
					r.addresses("www.other.example")
					time.Sleep(time.Millisecond)
				}
				name := fmt.Sprintf("%s-%d-%d.pay.example", network, j, i)
				server.set(name, dnsName{addrs: 1})
				var addr netip.Addr
				w.await(func() (err error) {
					addr, err = netip.ParseAddr(r.addresses(name))
					return err
				})
				if as, err := w.connect(selected(j), addr, await.Limit); err != nil || as != theVIP.String() {
					t.Errorf("%s sees %s: %v", name, as, err)
				}
			}
		}
	}
}
