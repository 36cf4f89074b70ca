package vip

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
)

// MaxRangeSize limits the addresses of one range. Each VIP needs its own fwmark, and the default mask has room for far fewer.
const MaxRangeSize = 256

// parseRange reads one value of --vip, whose address may be a range FIRST-LAST. The interface and the options apply to each
// address of a range.
func parseRange(s string) ([]VIP, error) {
	end := strings.IndexAny(s+"@", "@,")
	from, to, isRange := strings.Cut(s[:end], "-")
	first, _, err := parseAddrAndInterface(from)
	if !isRange || err != nil { // the hyphen may be part of a host name, which Parse reports
		v, err := Parse(s)
		return []VIP{v}, err
	}
	last, _, err := parseAddrAndInterface(to)
	if err != nil {
		return nil, fmt.Errorf("--vip %q: the range does not end with a whole address: give it as in 192.0.2.16-192.0.2.23", s)
	}
	addrs, err := between(first, last)
	vips := make([]VIP, len(addrs))
	for i := 0; i < len(addrs) && err == nil; i++ {
		if vips[i], err = parse(addrs[i].String() + s[end:]); vips[i].Via.IsValid() {
			err = errors.New("a range cannot have via=, because each VIP needs its own inside address: list the VIPs one by one")
		} else if vips[i].Block.IsValid() {
			err = errors.New("a range cannot have block=, because one VIP carries a block: list the VIPs one by one")
		}
	}
	if err != nil {
		return nil, fmt.Errorf("--vip %q: %w", s, err)
	}
	return vips, nil
}

// between returns the addresses from first to last, both included.
func between(first, last netip.Addr) (addrs []netip.Addr, err error) {
	switch {
	case first.Is4() != last.Is4():
		return nil, errors.New("the range's ends are of two address families: give one range for each")
	case last.Less(first):
		return nil, fmt.Errorf("the range is reversed: write %s-%s", last, first)
	}
	for a := first; a.IsValid() && !last.Less(a); a = a.Next() {
		if len(addrs) == MaxRangeSize {
			return nil, fmt.Errorf("the range has more than %d addresses: give a smaller one", MaxRangeSize)
		}
		addrs = append(addrs, a)
	}
	return addrs, nil
}
