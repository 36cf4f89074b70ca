package model

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/inet"
	nf "github.com/sallyport/sallyport/internal/netfilter"
)

// Listing returns the table as text for a person to read. It is not nft's syntax. Equal tables give equal text.
func Listing(t nf.Table) string {
	var b strings.Builder
	family := "ipv4"
	if t.Family == inet.IPv6 {
		family = "ipv6"
	}
	fmt.Fprintf(&b, "table %s (%s)\n", t.Name, family)
	for _, s := range t.Sets {
		fmt.Fprintf(&b, "set %s: %s\n", s.Name, join(s.Addrs))
	}
	for _, s := range t.SocketSets {
		fmt.Fprintf(&b, "set %s: %s\n", s.Name, join(s.Sockets))
	}
	for _, s := range t.SenderSets {
		fmt.Fprintf(&b, "set %s: %s\n", s.Name, join(s.Senders))
	}
	for _, s := range t.InterfaceSets {
		fmt.Fprintf(&b, "set %s: interfaces %v\n", s.Name, s.Indexes)
	}
	// A classifier gives each source a class. A class is a list of destinations (targets), each with its result.
	for _, c := range t.Classifiers {
		fmt.Fprintf(&b, "classifier %s", c.Name)
		if c.Inbound {
			b.WriteString(" of what comes in")
		}
		if c.BeforeDNAT {
			b.WriteString(" before DNAT")
		}
		if c.BeforeSNAT {
			b.WriteString(" before SNAT")
		}
		b.WriteString("\n")
		if len(c.Except) > 0 {
			fmt.Fprintf(&b, "  except %s\n", join(c.Except))
		}
		for _, src := range c.Sources {
			var who fmt.Stringer = src.Addr
			if c.Inbound {
				who = nf.Socket{Addr: src.Addr, Protocol: src.Protocol, Port: src.Port}
			}
			fmt.Fprintf(&b, "  %s is of class %d\n", who, src.Class)
			if src.Fallback > 0 { // one more than the index of a second class to try; 0: none
				fmt.Fprintf(&b, "    and then of class %d\n", src.Fallback-1)
			}
		}
		for i, targets := range c.Classes {
			fmt.Fprintf(&b, "  class %d\n", i)
			for _, t := range targets {
				fmt.Fprintf(&b, "    %s\n", t)
			}
		}
		if len(c.DefaultTargets) > 0 {
			b.WriteString("  others\n")
		}
		for _, t := range c.DefaultTargets {
			fmt.Fprintf(&b, "    %s\n", t)
		}
	}
	for _, m := range t.AddrMaps {
		for _, mark := range slices.Sorted(maps.Keys(m.To)) {
			fmt.Fprintf(&b, "map %s: %s is %s\n", m.Name, nf.Masked{Value: mark, Mask: m.Mask}, m.To[mark])
		}
	}
	for _, s := range t.LoadBalancers {
		fmt.Fprintf(&b, "spread %s\n", s.Name)
		for _, p := range s.Ports {
			by := "nobody"
			if len(p.By) > 0 {
				by = join(p.By)
			}
			if p.Affinity != 0 {
				by += fmt.Sprintf(", affinity of %s for %s", p.Group, p.Affinity)
			}
			fmt.Fprintf(&b, "  %s %d/%d: %s\n", p.Addr, p.Protocol, p.Port, by)
		}
	}
	fmt.Fprintf(&b, "counters: %s\n", strings.Join(t.CounterNames(), " "))
	for _, c := range t.Chains {
		fmt.Fprintf(&b, "chain %s", c.Name)
		if c.Hook != "" {
			fmt.Fprintf(&b, " at %s", c.Hook)
		}
		if c.Early {
			b.WriteString(", early")
		}
		b.WriteString("\n")
		for _, r := range c.Rules {
			fmt.Fprintf(&b, "  %s\n", r)
		}
	}
	return b.String()
}

func join[T fmt.Stringer](list []T) string {
	bracketed := fmt.Sprint(list)
	return bracketed[1 : len(bracketed)-1]
}
