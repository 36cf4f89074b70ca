package inspector

import (
	"encoding/binary"
	"iter"
	"slices"

	"github.com/miekg/dns"

	"github.com/sallyport/sallyport/host/dnscache/lookup"
)

const (
	headerSize = 12
	// maxChain limits the CNAME records that are followed. Resolvers give up sooner, and a chain may be a loop.
	maxChain = 32
)

// response is a DNS response, as far as it can be read.
type response struct {
	dns.Msg
	size    int  // of the original message, in bytes
	changed bool // edit or fail has modified it

	targetOf, aliasOf map[string]string // the CNAME records: from owner to target, and from target to owner
}

// parse returns nil for a message that is no response to a query. It skips the records that it cannot read, and stops
// where the message is cut off: a resolver may use the other records, so they must be inspected.
func parse(message []byte) *response {
	r := &response{size: len(message), targetOf: map[string]string{}, aliasOf: map[string]string{}}
	hasHeader := len(message) >= headerSize && r.Unpack(message[:headerSize]) == nil
	if !hasHeader || !r.Response || r.Opcode != dns.OpcodeQuery {
		return nil
	}
	u16 := func(at int) uint16 { return binary.BigEndian.Uint16(message[at:]) }
	// The header has the number of questions at offset 4, and those of the three sections' records at 6, 8 and 10. A question
	// ends with 4 bytes of type and class. After its name, a record has 10 bytes of type, class, TTL and length.
	name, at, err := dns.UnpackDomainName(message, headerSize)
	if err != nil || u16(4) != 1 || at+4 > len(message) {
		return nil
	}
	r.Question, at = []dns.Question{{Name: name, Qtype: u16(at), Qclass: u16(at + 2)}}, at+4
	for i, section := range []*[]dns.RR{&r.Answer, &r.Ns, &r.Extra} {
		for range u16(6 + 2*i) {
			name, fields, err := dns.UnpackDomainName(message, at)
			if err != nil || fields+10 > len(message) {
				return r
			}
			header := dns.RR_Header{
				Name: name, Rrtype: u16(fields), Class: u16(fields + 2),
				Ttl: binary.BigEndian.Uint32(message[fields+4:]), Rdlength: u16(fields + 8),
			}
			if at = fields + 10 + int(header.Rdlength); at > len(message) {
				return r
			}
			rr, _, err := dns.UnpackRRWithHeader(header, message[:at], fields+10)
			if err != nil {
				continue
			}
			*section = append(*section, rr)
			if alias, is := rr.(*dns.CNAME); is {
				from, to := lookup.Canonical(name), lookup.Canonical(alias.Target)
				r.targetOf[from], r.aliasOf[to] = to, from
			}
		}
	}
	return r
}

func (r *response) question() string { return lookup.Canonical(r.Question[0].Name) }

// records yields the records that resolvers take addresses from. Those of SRV and MX targets are in the additional
// section.
func (r *response) records() iter.Seq[dns.RR] { return slices.Values(slices.Concat(r.Answer, r.Extra)) }

// chainFromQuestion returns the question's name, and the names that CNAME records lead to from there.
func (r *response) chainFromQuestion() []string { return follow(r.targetOf, r.question()) }

// chainTo returns the names for which a resolver may use a record of the name owner. These are the names that lead to owner by
// CNAME records, and owner itself last. With "a CNAME b" and "b CNAME c", chainTo("c") is [a b c].
//
// If the question is for an address, some resolvers accept any address in the answer section, even one that no CNAME leads to.
// So if the question is for a, and the answer also has a stray record of x, chainTo("x") is [a b c x].
func (r *response) chainTo(owner string) []string {
	chain := r.chainFromQuestion()
	if i := slices.Index(chain, owner); i >= 0 {
		return chain[:i+1]
	}
	own := follow(r.aliasOf, owner)
	slices.Reverse(own)
	if kind := r.Question[0].Qtype; (kind == dns.TypeA || kind == dns.TypeAAAA) && slices.ContainsFunc(r.Answer, ownedBy(owner)) {
		return append(chain, own...)
	}
	return own
}

// follow returns name and the names that next leads to from there.
func follow(next map[string]string, name string) []string {
	chain := []string{name}
	for name = next[name]; name != "" && len(chain) <= maxChain; name = next[name] {
		chain = append(chain, name)
	}
	return chain
}

func ownedBy(owner string) func(dns.RR) bool {
	return func(rr dns.RR) bool { return lookup.Canonical(rr.Header().Name) == owner }
}

// edit replaces each record of a name and type by what change returns for it, or removes it for nil. If any record
// changes, edit also removes the DNSSEC signatures for that name and type.
func (r *response) edit(owner string, kind uint16, change func(dns.RR) dns.RR) {
	changed := false
	for _, section := range []*[]dns.RR{&r.Answer, &r.Extra} {
		for i, rr := range *section {
			if rr.Header().Rrtype == kind && ownedBy(owner)(rr) {
				(*section)[i] = change(rr)
				changed = changed || (*section)[i] != rr
			}
		}
	}
	if !changed {
		return
	}
	r.changed, r.AuthenticatedData = true, false
	gone := func(rr dns.RR) bool { return rr == nil || signs(rr, owner, kind) }
	r.Answer, r.Extra = slices.DeleteFunc(r.Answer, gone), slices.DeleteFunc(r.Extra, gone)
}

// signed reports whether the records of a name and type have a DNSSEC signature.
func (r *response) signed(owner string, kind uint16) bool {
	return slices.ContainsFunc(r.Answer, func(rr dns.RR) bool { return signs(rr, owner, kind) })
}

func signs(rr dns.RR, owner string, kind uint16) bool {
	signature, is := rr.(*dns.RRSIG)
	return is && signature.TypeCovered == kind && ownedBy(owner)(rr)
}

// fail turns the response into a SERVFAIL.
func (r *response) fail() {
	r.changed, r.Rcode, r.Answer, r.Ns = true, dns.RcodeServerFailure, nil, nil
	r.Extra = slices.DeleteFunc(r.Extra, func(rr dns.RR) bool { return rr.Header().Rrtype != dns.TypeOPT })
}

// pack encodes the response, truncated to its original size or to the 512 bytes that every resolver accepts, whichever is more.
// It returns nil if a record cannot be written.
func (r *response) pack() []byte {
	r.Truncate(r.size)
	r.Compress = true
	message, _ := r.Pack()
	return message
}
