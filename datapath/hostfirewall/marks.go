package hostfirewall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strconv"
	"strings"

	"github.com/sallyport/sallyport/internal/inet"
	"github.com/sallyport/sallyport/internal/netfilter"
)

// Other software's iptables rules can overwrite Sallyport's mark bits, use its conntrack zone, or suppress conntrack events.
// This file finds such rules in the output of iptables-legacy-save.

// LegacyWrites returns the mark bits and conntrack zones that other programs' rules in iptables-legacy write. Package
// nft sees the rules of iptables-nft. notOurs is explained at netfilter.MarkWrite.Add.
func LegacyWrites(ctx context.Context, notOurs uint32) ([]netfilter.Writes, error) {
	var all []netfilter.Writes
	var errs []error
	for _, family := range inet.Families {
		program := legacy.program(family)
		switch rules, err := legacy.save(ctx, family); {
		case errors.Is(err, exec.ErrNotFound):
			errs = append(errs, fmt.Errorf("this host has rules of %s, which cannot be read without its tools: install them", program))
		case err != nil:
			errs = append(errs, fmt.Errorf("read the rules of %s: %w", program, err))
		default:
			all = append(all, writesOf(program, rules, notOurs)...)
		}
	}
	return all, errors.Join(errs...)
}

// writesOf parses save, the output of iptables-legacy-save or its IPv6 counterpart, and returns one Writes for each chain that
// has such rules. program names the tool in Writes.Where.
func writesOf(program, save string, notOurs uint32) []netfilter.Writes {
	var list []netfilter.Writes
	index := map[string]int{}
	marks := map[string]netfilter.MarkWrite{}
	callers := netfilter.Callers[string]{}
	where := func(table, chain string) string { return program + " table " + table + ", chain " + chain }
	var table string
	for line := range strings.Lines(save) {
		f := strings.Fields(line)
		if len(f) == 1 && strings.HasPrefix(f[0], "*") {
			table = f[0][1:]
		}
		if len(f) < 4 || f[0] != "-A" {
			continue
		}
		chain := where(table, f[1])
		target, mark, zone := writtenBy(f[2:])
		if table == "raw" {
			callers[where(table, target)] = append(callers[where(table, target)], chain)
		}
		suppresses := suppressesNewEvents(f[2:])
		if mark.Changes == 0 && zone == 0 && !suppresses {
			continue
		}
		i, known := index[chain]
		if !known {
			i = len(list)
			index[chain], list = i, append(list, netfilter.Writes{Where: chain})
		}
		// CONNMARK's --save-mark and --restore-mark copy one mark to the other. netfilter.Writes counts both for Mark.
		if strings.Contains(line, "-j CONNMARK --set-xmark") {
			list[i].ConnMark |= mark.Changes
		} else {
			sum := marks[chain]
			sum.Add(mark, notOurs)
			marks[chain] = sum
		}
		list[i].SuppressesNewEvents = list[i].SuppressesNewEvents || suppresses
		if zone != 0 {
			list[i].Zones = append(list[i].Zones, zone)
		}
	}
	for chain, mark := range marks {
		list[index[chain]].Mark = mark.Changes
		// Clearing our bits is safe there: no pod's packet passes that chain, and Sallyport marks the host's own packets later.
		if callers.OnlyBelow(chain, func(base string) bool { return base == where("raw", "OUTPUT") }) {
			list[index[chain]].Mark = mark.MaySet
		}
	}
	return slices.DeleteFunc(list, netfilter.Writes.IsEmpty)
}

// writtenBy returns a rule's target, and the mark and the zone that it writes.
func writtenBy(rule []string) (target string, mark netfilter.MarkWrite, zone uint16) {
	for i := 0; i+1 < len(rule); i++ {
		value := rule[i+1]
		switch rule[i] {
		case "-j", "-g":
			target = value
		case "--tproxy-mark": // the packet goes to a local socket, so the bits that the mask clears do not matter
			v, m := valueAndMask(value)
			mark = netfilter.XMark(v, v&m)
		case "--set-xmark":
			mark = netfilter.XMark(valueAndMask(value))
		case "--nfmask", "--ctmask":
			if target == "CONNMARK" {
				mark = netfilter.AnyValue(mark.Changes | number(value))
			}
		case "--zone", "--zone-orig", "--zone-reply":
			if target == "CT" {
				zone = uint16(number(value))
			}
		}
	}
	return target, mark, zone
}

func valueAndMask(s string) (value, mask uint32) {
	v, m, _ := strings.Cut(s, "/")
	return number(v), number(cmp.Or(m, "0xffffffff"))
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
