package lab

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"sync"

	"github.com/miekg/dns"
)

// Zone is a name server, and what it knows.
type Zone struct {
	TTL uint32 // of addresses; change it only before Serve

	mu     sync.Mutex
	names  map[string][]netip.Addr
	alias  map[string]string
	asked  map[string]int
	server []*dns.Server
}

// NewZone knows nothing, and answers nowhere yet.
func NewZone() *Zone {
	return &Zone{TTL: 1, names: map[string][]netip.Addr{}, alias: map[string]string{}, asked: map[string]int{}}
}

// Alias makes a name a CNAME of another, as a Service of type ExternalName is.
func (z *Zone) Alias(name, target string) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.alias[name] = target
}

// Set gives a name these addresses, and no others.
func (z *Zone) Set(name string, addrs ...string) {
	var parsed []netip.Addr
	for _, a := range addrs {
		parsed = append(parsed, netip.MustParseAddr(a))
	}
	z.SetAddrs(name, parsed...)
}

// SetAddrs is like Set, for parsed addresses.
func (z *Zone) SetAddrs(name string, addrs ...netip.Addr) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.names[name] = addrs
}

// Questions that came for a name.
func (z *Zone) Questions(name string) int {
	z.mu.Lock()
	defer z.mu.Unlock()
	return z.asked[name]
}

// ServeDNS implements dns.Handler. Every name is another's alias, as with a CDN.
func (z *Zone) ServeDNS(w dns.ResponseWriter, q *dns.Msg) {
	answer := new(dns.Msg).SetReply(q)
	answer.Compress = true
	asked := q.Question[0]
	name := strings.ToLower(strings.TrimSuffix(asked.Name, "."))
	z.mu.Lock()
	z.asked[name]++
	if target, is := z.alias[name]; is {
		answer.Answer = append(answer.Answer, &dns.CNAME{Hdr: dns.RR_Header{Name: asked.Name, Rrtype: dns.TypeCNAME, Class: dns.ClassINET, Ttl: 5}, Target: target + "."})
		name, asked.Name = target, target+"."
	}
	addrs, known := z.names[name]
	z.mu.Unlock()
	header := dns.RR_Header{Name: asked.Name, Rrtype: asked.Qtype, Class: dns.ClassINET, Ttl: z.TTL}
	switch {
	case !known:
		answer.Rcode = dns.RcodeNameError
	case asked.Qtype == dns.TypeTXT:
		answer.Answer = append(answer.Answer, &dns.TXT{Hdr: header, Txt: []string{"by the cluster's DNS"}})
	}
	alias := dns.RR_Header{Name: asked.Name, Rrtype: dns.TypeCNAME, Class: dns.ClassINET, Ttl: 300}
	header.Name = "edge." + strings.ReplaceAll(name, ".", "-") + ".cdn.example."
	for i, a := range addrs {
		if i == 0 && (asked.Qtype == dns.TypeA || asked.Qtype == dns.TypeAAAA) {
			answer.Answer = append(answer.Answer, &dns.CNAME{Hdr: alias, Target: header.Name})
		}
		switch {
		case asked.Qtype == dns.TypeA && a.Is4():
			answer.Answer = append(answer.Answer, &dns.A{Hdr: header, A: a.AsSlice()})
		case asked.Qtype == dns.TypeAAAA && a.Is6():
			answer.Answer = append(answer.Answer, &dns.AAAA{Hdr: header, AAAA: a.AsSlice()})
		}
	}
	_ = w.WriteMsg(answer)
}

// Serve has it answer at an address of a host, by UDP and TCP.
func (z *Zone) Serve(l *Lab, host string, at netip.AddrPort) error {
	ns, err := l.Namespace(host)
	if err != nil {
		return err
	}
	var udp net.PacketConn
	var tcp net.Listener
	err = ns.Do(func() (err error) {
		if udp, err = net.ListenPacket("udp", at.String()); err != nil {
			return err
		}
		if tcp, err = net.Listen("tcp", at.String()); err != nil {
			return errors.Join(err, udp.Close())
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, s := range []*dns.Server{{PacketConn: udp, Handler: z}, {Listener: tcp, Handler: z}} {
		started := make(chan bool)
		s.NotifyStartedFunc = func() { close(started) }
		z.server = append(z.server, s)
		go s.ActivateAndServe()
		<-started
	}
	return nil
}

// Close ends all answering.
func (z *Zone) Close() {
	for _, s := range z.server {
		_ = s.Shutdown()
	}
	z.server = nil
}
