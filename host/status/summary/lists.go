package summary

import (
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/cluster"
)

// These functions shorten lists of addresses and names, so that each fits on one line of a status summary.

// mostRanges is how many ranges a line shows. It is enough for a gateway that holds every second one of 30 VIPs.
const mostRanges = 15

// elide joins the first items, up to the given number, and ends in "..." if there are more. It does not say how many more,
// because an item may be a range of addresses.
func elide(items []string, most int) string {
	if len(items) > most {
		return strings.Join(items[:most], ", ") + ", ..."
	}
	return strings.Join(items, ", ")
}

// Ranges lists addresses for one line. Consecutive ones are written as FIRST-LAST, as in --vip.
func Ranges(addrs []netip.Addr) string { return elide(ranges(addrs), mostRanges) }

func ranges(addrs []netip.Addr) (texts []string) {
	for rest := cluster.SortedAddrs(slices.Clone(addrs)); len(rest) > 0; {
		n := 1
		for n < len(rest) && rest[n] == rest[n-1].Next() {
			n++
		}
		text := rest[0].String()
		if n > 1 {
			text += "-" + rest[n-1].String()
		}
		texts = append(texts, text)
		rest = rest[n:]
	}
	return texts
}

// condense turns the names that are addresses into ranges, and drops consecutive duplicates of the others.
func condense(names []string) []string {
	var addrs []netip.Addr
	var others []string
	for _, name := range names {
		if addr, err := netip.ParseAddr(name); err == nil {
			addrs = append(addrs, addr)
		} else {
			others = append(others, name)
		}
	}
	return append(ranges(addrs), slices.Compact(others)...)
}
