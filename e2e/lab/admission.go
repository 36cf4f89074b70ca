package lab

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// partnerTable admits the VIPs to PartnerAddr. Everything else is counted by
// source, TCP and UDP also by what it was sent to, resets apart. ICMP errors are no attempt to
// get in: routers on the way speak under their own addresses. A router sends redirects while BGP converges.
func partnerTable(vips []netip.Addr) string {
	return admission("ip", "ipv4_addr", "icmp", "destination-unreachable, time-exceeded, parameter-problem", PartnerAddr, vips) +
		admission("ip6", "ipv6_addr", "icmpv6", "destination-unreachable, packet-too-big, time-exceeded, parameter-problem, nd-neighbor-solicit, nd-neighbor-advert, nd-redirect",
			Twin(PartnerAddr), vips)
}

func admission(family, kind, icmp, errors string, at netip.Addr, vips []netip.Addr) string {
	var admitted []string
	for _, v := range vips {
		if v.Is6() == at.Is6() {
			admitted = append(admitted, v.String())
		}
	}
	if admitted == nil {
		return ""
	}
	return strings.NewReplacer("FAMILY", family, "ADDRESS", kind, "ICMP", icmp, "ERRORS", errors, "PARTNER", at.String(), "ADMITTED", strings.Join(admitted, ", ")).Replace(`table FAMILY lab {
	set admitted {
		type ADDRESS
		flags interval
		elements = { ADMITTED }
	}
	set wrong {
		type ADDRESS . inet_proto . inet_service
		flags dynamic
		counter
	}
	set resets {
		type ADDRESS . inet_proto . inet_service
		flags dynamic
		counter
	}
	chain input {
		type filter hook input priority 0
		FAMILY daddr PARTNER goto guard
	}
	chain guard {
		FAMILY saddr @admitted accept
		ICMP type { ERRORS } accept
		tcp flags & rst == rst update @resets { FAMILY saddr . meta l4proto . th dport } drop
		meta l4proto { tcp, udp } update @wrong { FAMILY saddr . meta l4proto . th dport } drop
		update @wrong { FAMILY saddr . meta l4proto . 0 } drop
	}
}
`)
}

func familyOf(a netip.Addr) string {
	if a.Is6() {
		return "ip6"
	}
	return "ip"
}

// Admit lets further sources in.
func (p *Partner) Admit(sources ...netip.Prefix) error {
	for _, s := range sources {
		if _, err := p.ns.Run("nft", "add", "element", familyOf(s.Addr()), "lab", "admitted", "{ "+s.String()+" }"); err != nil {
			return fmt.Errorf("partner: admit %s: %w", s, err)
		}
	}
	return nil
}

// Refusal is how many packets of one source to one port the partner refused.
type Refusal struct {
	Source   netip.Addr
	Protocol string // "tcp", "udp", "icmp", ...
	Port     uint16 // 0 where the protocol has none
	Packets  uint64
	Reset    bool // they end a connection, or answer to one that is none
}

// Refused lists what the partner did not admit, by source.
func (p *Partner) Refused() ([]Refusal, error) {
	out, err := p.ns.Run("nft", "-j", "list", "ruleset")
	if err != nil {
		return nil, fmt.Errorf("partner: read what was refused: %w", err)
	}
	return parseRefusals([]byte(out), 2*len(p.families))
}

// RefusedPackets sums Refused, leaving out the ports given.
func (p *Partner) RefusedPackets(except ...uint16) (uint64, error) {
	refusals, err := p.Refused()
	var sum uint64
	for _, r := range refusals {
		if !slices.Contains(except, r.Port) {
			sum += r.Packets
		}
	}
	return sum, err
}

// ForgetRefused sets the counts back to nothing.
func (p *Partner) ForgetRefused() error {
	var script strings.Builder
	for _, family := range p.families {
		fmt.Fprintf(&script, "flush set %[1]s lab wrong; flush set %[1]s lab resets\n", family)
	}
	_, err := p.ns.Feed(script.String(), "nft", "-f", "-")
	return err
}

// parseRefusals reads nft's listing, which must have so many of the sets: one that is missing has counted nothing.
func parseRefusals(text []byte, sets int) ([]Refusal, error) {
	var listing struct {
		Nftables []struct {
			Set struct {
				Table, Name string
				Elem        json.RawMessage
			}
		}
	}
	if err := json.Unmarshal(text, &listing); err != nil {
		return nil, fmt.Errorf("read nft's listing: %w", err)
	}
	var refusals []Refusal
	for _, object := range listing.Nftables {
		set := object.Set
		if set.Table != "lab" || set.Name != "wrong" && set.Name != "resets" {
			continue
		}
		sets--
		if set.Elem == nil {
			continue
		}
		var elements []struct {
			Elem struct {
				Val     struct{ Concat [3]any }
				Counter struct{ Packets uint64 }
			}
		}
		if err := json.Unmarshal(set.Elem, &elements); err != nil {
			return nil, fmt.Errorf("read nft's listing of set %s: %w", set.Name, err)
		}
		for _, e := range elements {
			c := e.Elem.Val.Concat
			addr, err := netip.ParseAddr(fmt.Sprint(c[0]))
			if err != nil {
				return nil, fmt.Errorf("read nft's listing of set %s: %w", set.Name, err)
			}
			port, _ := c[2].(float64)
			refusals = append(refusals, Refusal{
				Source: addr, Protocol: fmt.Sprint(c[1]), Port: uint16(port), Packets: e.Elem.Counter.Packets, Reset: set.Name == "resets",
			})
		}
	}
	if sets > 0 {
		return nil, fmt.Errorf("partner: %d of the sets that count what is refused are missing", sets)
	}
	slices.SortFunc(refusals, func(a, b Refusal) int {
		return cmp.Or(a.Source.Compare(b.Source), cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Port, b.Port))
	})
	return refusals, nil
}
