package allowlist

import (
	"fmt"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/escape"
)

// Formats that Print knows.
const (
	Text  = "text"  // one line for each address: the address, a tab, and the names of its entries
	JSON  = "json"  // what Decode reads
	NFT   = "nft"   // for nft -f
	IPSet = "ipset" // for ipset restore
	Salt  = "salt"  // a pillar
)

// Formats lists all formats that Print knows.
var Formats = []string{Text, JSON, NFT, IPSet, Salt}

// DefaultNFT and DefaultIPSet are the sets that Print fills unless it is given others.
var (
	DefaultNFT   = Sets{"inet", "allowlist", OwnerComment} // family, table and name; the name is "sallyport"
	DefaultIPSet = Sets{Name: OwnerComment}
)

// Print returns the list in a format. sets applies to nft and ipset, and its zero value selects the default.
//
// A list without addresses may be a mistake, unless its field Empty says that this is intended. Loading such a list into a
// firewall would lock everybody out, so Print refuses it. The exception is JSON, whose reader can check Empty itself.
func Print(l List, format string, sets Sets) ([]byte, error) {
	if err := l.CheckNotEmpty(); err != nil && format != JSON {
		return nil, err
	}
	var b strings.Builder
	switch format {
	case JSON:
		return Encode(l), nil
	case Text:
		for _, a := range l.Addresses() {
			fmt.Fprintf(&b, "%s\t%s\n", a.Addr, escape.Text(strings.Join(a.Names, ",")))
		}
	case NFT, IPSet:
		if sets == (Sets{}) {
			sets = DefaultNFT
			if format == IPSet {
				sets = DefaultIPSet
			}
		}
		writeHeader(&b, l)
		for _, s := range sets.Pair() {
			b.WriteString(s.ReplaceScript(false, s.Of(l.Addresses()))) // false: the set may not exist yet
		}
	case Salt:
		writeHeader(&b, l)
		writeSalt(&b, l)
	default:
		return nil, fmt.Errorf("format %s: choose one of %s", format, strings.Join(Formats, ", "))
	}
	return []byte(b.String()), nil
}

func writeHeader(b *strings.Builder, l List) {
	fmt.Fprintf(b, "# Sallyport's list of %s\n", l.Kind)
	if l.Doubt != "" {
		fmt.Fprintf(b, "# It may be old: %s\n", escape.Text(strings.Join(strings.Fields(l.Doubt), " ")))
	}
}

// writeSalt writes the list as YAML. Names are quoted, because a route may be named null or 1e3.
func writeSalt(b *strings.Builder, l List) {
	fmt.Fprintf(b, "sallyport:\n  allowlist:\n    %s:", l.Kind)
	if len(l.Entries) == 0 {
		b.WriteString(" {}\n")
		return
	}
	b.WriteByte('\n')
	entries := slices.Clone(l.Entries)
	slices.SortFunc(entries, func(a, b Entry) int { return strings.Compare(a.Name, b.Name) })
	for _, e := range entries {
		fmt.Fprintf(b, "      %q:", e.Name)
		if len(e.Addresses) == 0 {
			b.WriteString(" []")
		}
		b.WriteByte('\n')
		addrs := slices.Clone(e.Addresses)
		sortAddrs(addrs)
		for _, a := range addrs {
			fmt.Fprintf(b, "        - %q\n", a)
		}
	}
}
