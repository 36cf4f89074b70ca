// Package allowlist describes the addresses that a firewall outside the cluster must admit: the VIPs of the routes, or the
// addresses of the nodes. It prints a list in each format, decides whether to trust a received list, and computes the changes
// that a firewall's set needs. It does no I/O.
package allowlist

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/cidrs"
)

// Kind says whose addresses a list has.
type Kind string

// The kinds.
const (
	Routes Kind = "routes" // the VIPs that each route's pods are SNATed to
	Nodes  Kind = "nodes"
)

// List is an allowlist as one source reported it.
type List struct {
	Kind Kind `json:"kind"`
	// Doubt says why the list may be out of date; "" if the source is sure of it.
	Doubt string `json:"doubt,omitempty"`
	// Empty says that there is nothing to admit, and that this is no mistake.
	Empty   bool    `json:"empty,omitempty"`
	Entries []Entry `json:"entries"`
}

// Entry is one route or node.
type Entry struct {
	Name      string       `json:"name"`
	Addresses []netip.Addr `json:"addresses"`
	// Hosts maps a route's FQDN destinations to the addresses that they resolve to. Those are partners' addresses, for
	// information, and are not to be admitted.
	Hosts map[string][]netip.Addr `json:"hosts,omitempty"`
}

// Address is an address to admit, with the entries that have it.
type Address struct {
	netip.Addr
	Names []string // of entries, sorted
}

// Addresses returns the list's addresses, sorted and without duplicates.
func (l List) Addresses() []Address {
	names := map[netip.Addr][]string{}
	for _, e := range l.Entries {
		for _, a := range e.Addresses {
			names[a] = append(names[a], e.Name)
		}
	}
	all := make([]Address, 0, len(names))
	for _, a := range slices.SortedFunc(maps.Keys(names), netip.Addr.Compare) {
		slices.Sort(names[a])
		all = append(all, Address{a, slices.Compact(names[a])})
	}
	return all
}

// Only returns the list with only the named entries, or all entries if names is empty. The error lists the names that
// are missing; the result is valid even then.
func (l List) Only(names []string) (List, error) {
	if len(names) == 0 {
		return l, nil
	}
	all := l.Entries
	l.Entries = nil
	missing := map[string]bool{}
	for _, n := range names {
		missing[n] = true
	}
	for _, e := range all {
		if slices.Contains(names, e.Name) {
			l.Entries = append(l.Entries, e)
			delete(missing, e.Name)
		}
	}
	if len(missing) == 0 {
		return l, nil
	}
	return l, fmt.Errorf("the list of %s has no %s: correct the name, or stop requesting it",
		l.Kind, strings.Join(slices.Sorted(maps.Keys(missing)), ", "))
}

// Within returns the list with only the addresses inside the ranges, or all addresses if ranges is empty. The error
// lists those outside; the result is valid even then.
func (l List) Within(ranges []netip.Prefix) (List, error) {
	if len(ranges) == 0 {
		return l, nil
	}
	var outside []string
	all := l.Entries
	l.Entries = nil
	for _, e := range all {
		inside := Entry{Name: e.Name}
		for _, a := range e.Addresses {
			if cidrs.Contain(ranges, a) {
				inside.Addresses = append(inside.Addresses, a)
			} else {
				outside = append(outside, fmt.Sprintf("%s of %s", a, e.Name))
			}
		}
		l.Entries = append(l.Entries, inside)
	}
	if len(outside) == 0 {
		return l, nil
	}
	return l, fmt.Errorf("ignored because they are outside the allowed CIDRs: %s: if they are correct, widen --within",
		strings.Join(outside, ", "))
}

// CheckNotEmpty returns an error if the list has no address and is not marked Empty.
func (l List) CheckNotEmpty() error {
	if l.Empty || slices.ContainsFunc(l.Entries, func(e Entry) bool { return len(e.Addresses) > 0 }) {
		return nil
	}
	return fmt.Errorf("the list of %s has no address, and is not marked as intentionally empty", l.Kind)
}

// Accept decides whether to trust a received list. It returns that list if so, and otherwise before and the reason. before is
// the last trusted list, or nil. A list with a Doubt is accepted only if there is no such list.
func Accept(before *List, received List) (*List, error) {
	var why error
	switch {
	case before != nil && before.Kind != received.Kind:
		why = fmt.Errorf("it is a list of %s, not of %s", received.Kind, before.Kind)
	case before != nil && received.Doubt != "":
		why = fmt.Errorf("it may be old: %s", received.Doubt)
	default:
		why = received.CheckNotEmpty()
	}
	if why != nil {
		return before, why
	}
	return &received, nil
}
