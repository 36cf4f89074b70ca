package e2e

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
)

// quirk is something that real DNS servers do.
type quirk string

const (
	ordinary        quirk = "ordinary"
	slow            quirk = "slow"
	uncompressed    quirk = "no compression"
	trailingBytes   quirk = "bytes after the message"
	lengthApart     quirk = "length and message in two writes"
	inPieces        quirk = "message in small writes"
	emptyTruncation quirk = "truncation leaves no record"
	silentOnAAAA    quirk = "no response to AAAA queries"
	noEDNS          quirk = "FORMERR for EDNS"
	rotating        quirk = "other addresses in each response"
	missing         quirk = "NXDOMAIN"
	failing         quirk = "SERVFAIL"
	refusing        quirk = "REFUSED"
)

var quirks = []quirk{ordinary, ordinary, ordinary, slow, uncompressed, trailingBytes, lengthApart, inPieces, emptyTruncation, silentOnAAAA, noEDNS, rotating, missing, failing, refusing}

// dnsName is what a quirkyServer knows of one name.
type dnsName struct {
	cname, srvTarget string
	addrs            int // of each family
	ttl              uint32
	quirk            quirk

	first int // the number of its first address
}

// quirkyServer is a recursive DNS server. No two of its names have the same address, so an address is steered only if
// its own name was followed.
type quirkyServer struct {
	mu    sync.Mutex
	names map[string]*dnsName
	used  int // addresses
}

// dnsPartners has the addresses of all names, and the partner answers at each.
var dnsPartners = netip.MustParsePrefix("198.18.0.0/15")

func (s *quirkyServer) set(name string, n dnsName) {
	s.mu.Lock()
	defer s.mu.Unlock()
	n.first, s.used = s.used, s.used+n.addrs
	s.names[name+"."] = &n
}

func (s *quirkyServer) respond(query *dns.Msg) (*dns.Msg, quirk) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m, q := new(dns.Msg).SetReply(query), query.Question[0]
	m.RecursionAvailable = true
	owner, n := q.Name, s.names[strings.ToLower(q.Name)]
	header := func(kind uint16) dns.RR_Header {
		return dns.RR_Header{Name: owner, Rrtype: kind, Class: dns.ClassINET, Ttl: n.ttl}
	}
	if n != nil && n.srvTarget != "" {
		m.Answer = append(m.Answer, &dns.SRV{Hdr: header(dns.TypeSRV), Port: movingPort, Target: n.srvTarget + "."})
		owner, n = n.srvTarget+".", s.names[n.srvTarget+"."]
	}
	section := &m.Answer
	if q.Qtype == dns.TypeSRV {
		section, q.Qtype = &m.Extra, dns.TypeA
	}
	for n != nil && n.cname != "" {
		*section = append(*section, &dns.CNAME{Hdr: header(dns.TypeCNAME), Target: n.cname + "."})
		if q.Qtype == dns.TypeCNAME {
			return m, ordinary
		}
		owner, n = n.cname+".", s.names[n.cname+"."]
	}
	if n == nil {
		n = &dnsName{quirk: missing}
	}
	switch {
	case n.quirk == failing || n.quirk == refusing:
		m.Rcode, m.Answer, m.Extra = dns.StringToRcode[string(n.quirk)], nil, nil
	case n.quirk == noEDNS && query.IsEdns0() != nil:
		m.Rcode, m.Answer, m.Extra = dns.RcodeFormatError, nil, nil
	case n.quirk == missing:
		m.Rcode, owner = dns.RcodeNameError, "example."
		m.Ns = []dns.RR{&dns.SOA{Hdr: header(dns.TypeSOA), Ns: "ns.example.", Mbox: "admin.example.", Minttl: 30}}
	case q.Qtype == dns.TypeTXT:
		m.Answer = append(m.Answer, &dns.TXT{Hdr: header(dns.TypeTXT), Txt: []string{"text"}})
	case q.Qtype == dns.TypeHTTPS:
		m.Answer = append(m.Answer, &dns.HTTPS{SVCB: dns.SVCB{Hdr: header(dns.TypeHTTPS), Priority: 1, Target: ".", Value: []dns.SVCBKeyValue{
			&dns.SVCBIPv4Hint{Hint: []net.IP{nthPartner(n.first, false).AsSlice()}},
		}}})
	case q.Qtype == dns.TypeA || q.Qtype == dns.TypeAAAA:
		if n.quirk == rotating {
			n.first, s.used = s.used, s.used+n.addrs
		}
		for i := range n.addrs {
			if addr := nthPartner(n.first+i, q.Qtype == dns.TypeAAAA); addr.Is4() {
				*section = append(*section, &dns.A{Hdr: header(dns.TypeA), A: addr.AsSlice()})
			} else {
				*section = append(*section, &dns.AAAA{Hdr: header(dns.TypeAAAA), AAAA: addr.AsSlice()})
			}
		}
	}
	return m, n.quirk
}

func (s *quirkyServer) ServeDNS(w dns.ResponseWriter, query *dns.Msg) {
	m, q := s.respond(query)
	size, overTCP := dns.MinMsgSize, w.LocalAddr().Network() == "tcp"
	if edns := query.IsEdns0(); edns != nil && q != noEDNS {
		size = int(edns.UDPSize())
		m.SetEdns0(edns.UDPSize(), false)
	}
	if m.Compress = q != uncompressed; !overTCP && m.Len() > size {
		if m.Truncate(size); q == emptyTruncation && m.Truncated {
			m.Answer, m.Extra = nil, nil
		}
	}
	wire, _ := m.Pack()
	switch q {
	case slow:
		time.Sleep(300 * time.Millisecond)
	case trailingBytes:
		wire = append(wire, 0, 0, 0)
	case silentOnAAAA:
		if query.Question[0].Qtype == dns.TypeAAAA {
			return
		}
	}
	if !overTCP || q != lengthApart && q != inPieces {
		_, _ = w.Write(wire)
		return
	}
	pieces := [][]byte{{byte(len(wire) >> 8), byte(len(wire))}, wire}
	if q == inPieces {
		pieces = append(pieces[:1], slices.Collect(slices.Chunk(wire, 1+len(wire)/5))...)
	}
	for _, piece := range pieces {
		_, _ = w.RemoteAddr().(streamAddr).Write(piece)
		time.Sleep(time.Millisecond)
	}
}

// streamListener gives a handler its TCP connection, as the remote address: a dns.ResponseWriter writes only whole
// messages.
type streamListener struct{ net.Listener }

type streamConn struct{ net.Conn }

type streamAddr struct {
	net.Addr
	net.Conn
}

func (c streamConn) RemoteAddr() net.Addr { return streamAddr{c.Conn.RemoteAddr(), c.Conn} }

func (l streamListener) Accept() (net.Conn, error) {
	c, err := l.Listener.Accept()
	return streamConn{c}, err
}

// serveDNS has the handler answer at an address of a host, by UDP and TCP, until the test ends.
func (w *world) serveDNS(host string, at netip.AddrPort, handler dns.Handler) {
	w.t.Helper()
	ns, err := w.Namespace(host)
	w.must(err)
	w.must(ns.Do(func() error {
		udp, err := net.ListenPacket("udp", at.String())
		if err != nil {
			return err
		}
		w.t.Cleanup(func() { udp.Close() })
		tcp, err := net.Listen("tcp", at.String())
		if err != nil {
			return err
		}
		w.t.Cleanup(func() { tcp.Close() })
		forEver := func() time.Duration { return time.Hour }
		go (&dns.Server{PacketConn: udp, Handler: handler}).ActivateAndServe()
		go (&dns.Server{Listener: streamListener{tcp}, Handler: handler, ReadTimeout: time.Hour, IdleTimeout: forEver, MaxTCPQueries: -1}).ActivateAndServe()
		return nil
	}))
}
