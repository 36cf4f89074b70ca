package hostfirewall

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"github.com/sallyport/sallyport/internal/netfilter"
)

// Other software's iptables rules can overwrite Sallyport's mark bits, use its conntrack zone, or suppress conntrack events.
// This file finds such rules in the output of iptables-legacy-save.

// LegacyWrites returns the mark bits and conntrack zones that other programs' rules in iptables-legacy write. Package
// nft sees the rules of iptables-nft.
func LegacyWrites(ctx context.Context) ([]netfilter.Writes, error) {
	var all []netfilter.Writes
	var errs []error
	for _, ipv6 := range []bool{false, true} {
		program := legacy.program(ipv6)
		switch rules, err := legacy.save(ctx, ipv6); {
		case errors.Is(err, exec.ErrNotFound):
			errs = append(errs, fmt.Errorf("this host has rules of %s, which cannot be read without its tools: install them", program))
		case err != nil:
			errs = append(errs, fmt.Errorf("read the rules of %s: %w", program, err))
		default:
			all = append(all, writesOf(program, rules)...)
		}
	}
	return all, errors.Join(errs...)
}

// writesOf parses save, the output of iptables-legacy-save or its IPv6 counterpart, and returns one Writes for each chain that
// has such rules. program names the tool in Writes.Where.
func writesOf(program, save string) []netfilter.Writes {
	var list []netfilter.Writes
	index := map[string]int{}
	var table string
	for line := range strings.Lines(save) {
		f := strings.Fields(line)
		if len(f) == 1 && strings.HasPrefix(f[0], "*") {
			table = f[0][1:]
		}
		if len(f) < 4 || f[0] != "-A" {
			continue
		}
		mark, zone := writtenBy(f[2:])
		suppresses := suppressesNewEvents(f[2:])
		if mark == 0 && zone == 0 && !suppresses {
			continue
		}
		where := program + " table " + table + ", chain " + f[1]
		i, known := index[where]
		if !known {
			i = len(list)
			index[where], list = i, append(list, netfilter.Writes{Where: where})
		}
		// CONNMARK's --save-mark and --restore-mark copy one mark to the other. netfilter.Writes counts both for Mark.
		if strings.Contains(line, "-j CONNMARK --set-xmark") {
			list[i].ConnMark |= mark
		} else {
			list[i].Mark |= mark
		}
		list[i].SuppressesNewEvents = list[i].SuppressesNewEvents || suppresses
		if zone != 0 {
			list[i].Zones = append(list[i].Zones, zone)
		}
	}
	return list
}

// writtenBy returns the mark bits and the zone that a rule's target writes.
func writtenBy(rule []string) (mark uint32, zone uint16) {
	var target string
	for i := 0; i+1 < len(rule); i++ {
		value := rule[i+1]
		switch rule[i] {
		case "-j":
			target = value
		case "--tproxy-mark": // the packet goes to a local socket, so the bits that the mask clears do not matter
			v, _, _ := strings.Cut(value, "/")
			mark |= number(v)
		case "--set-xmark": // value/mask
			v, m, masked := strings.Cut(value, "/")
			mark |= number(v)
			if !masked {
				m = "0xffffffff"
			}
			mark |= number(m)
		case "--nfmask", "--ctmask":
			if target == "CONNMARK" {
				mark |= number(value)
			}
		case "--zone", "--zone-orig", "--zone-reply":
			if target == "CT" {
				zone = uint16(number(value))
			}
		}
	}
	return mark, zone
}

// suppressesNewEvents reports whether a rule suppresses conntrack's events of new connections.
func suppressesNewEvents(rule []string) bool {
	i := slices.Index(rule[:len(rule)-1], "--ctevents")
	return i >= 0 && !slices.Contains(strings.Split(rule[i+1], ","), "new")
}

func number(s string) uint32 {
	n, _ := strconv.ParseUint(s, 0, 32)
	return uint32(n)
}
