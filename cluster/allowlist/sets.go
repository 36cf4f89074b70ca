package allowlist

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"github.com/sallyport/sallyport/internal/escape"
)

// This file describes the nftables or ipset sets into which an allowlist is written, and computes the changes that they need.

// Sets are a pair of a firewall's sets, one for each version of IP: NAME4 and NAME6.
type Sets struct {
	// Family and Table name the nftables table; both are "" for ipset.
	Family, Table string
	Name          string
}

// OwnerComment identifies Sallyport's sets. In nftables it is the set's comment; in ipset it begins every element's comment.
const OwnerComment = "sallyport"

var (
	// An ipset name has at most 31 characters (IPSET_MAXNAMELEN), and two are appended: the IP version and, for the temporary
	// set that is swapped in, "~".
	setName   = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_-]{0,28}$`)
	tableName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_.-]{0,62}$`)
)

// ParseNFT reads FAMILY/TABLE/NAME.
func ParseNFT(text string) (Sets, error) {
	p := strings.Split(text, "/")
	isFamily := slices.Contains([]string{"inet", "ip", "ip6"}, p[0])
	hasNames := len(p) == 3 && tableName.MatchString(p[1]) && setName.MatchString(p[2])
	if !isFamily || !hasNames {
		return Sets{}, fmt.Errorf("%s: give FAMILY/TABLE/NAME, such as inet/filter/partners, with inet, ip or ip6 first and a NAME of at most 29 letters, digits, - and _", text)
	}
	return Sets{p[0], p[1], p[2]}, nil
}

// ParseIPSet reads NAME.
func ParseIPSet(text string) (Sets, error) {
	if !setName.MatchString(text) {
		return Sets{}, fmt.Errorf("%s: give a name of at most 29 letters, digits, - and _ that begins with a letter", text)
	}
	return Sets{Name: text}, nil
}

func (s Sets) String() string {
	if s.Table == "" {
		return "ipset " + s.Name
	}
	return "nft " + s.Family + " " + s.Table + " " + s.Name
}

// Set is the IPv4 or the IPv6 set of a Sets.
type Set struct {
	Sets
	Version int // the IP version: 4 or 6
}

// Pair returns the sets for IPv4 and IPv6, or only one of them for a table of family ip or ip6.
func (s Sets) Pair() []Set {
	switch s.Family {
	case "ip":
		return []Set{{s, 4}}
	case "ip6":
		return []Set{{s, 6}}
	}
	return []Set{{s, 4}, {s, 6}}
}

// KernelName returns the set's name in the kernel, which ends in the IP version.
func (s Set) KernelName() string { return fmt.Sprintf("%s%d", s.Name, s.Version) }

func (s Set) String() string { return strings.TrimSuffix(s.Sets.String(), s.Name) + s.KernelName() }

// Of returns the addresses of the set's IP version.
func (s Set) Of(all []Address) []Address {
	var some []Address
	for _, a := range all {
		if a.Is4() == (s.Version == 4) {
			some = append(some, a)
		}
	}
	return some
}

// SetState is a set as the kernel has it.
type SetState struct {
	Exists bool
	// Type is the type of the elements, as nft or ipset names it.
	Type string
	// Ours says that this program created or filled the set.
	Ours bool
	// Addresses maps each address to its comment. NonAddresses has the elements that are not single addresses.
	Addresses    map[netip.Addr]string
	NonAddresses []string
}

// Change is the difference between a set and its wanted content. Needed can be true without Added or Removed, such as when the
// set is missing or a comment differs.
type Change struct {
	Needed         bool
	Added, Removed []netip.Addr
}

// Compare returns the change after which the set has exactly the addresses in want. It refuses to change a set that Sallyport
// did not create, unless adopt is true.
func (s Set) Compare(have SetState, want []Address, adopt bool) (Change, error) {
	if have.Exists && have.Type != s.kernelType() {
		return Change{}, fmt.Errorf("%s has type %s, but needs type %s: give another name, or delete the set",
			s, have.Type, s.kernelType())
	}
	c := Change{Needed: !have.Exists || len(have.NonAddresses) > 0}
	unwanted := make(map[netip.Addr]string, len(have.Addresses))
	for a, comment := range have.Addresses {
		unwanted[a] = comment
	}
	for _, a := range want {
		comment, has := unwanted[a.Addr]
		if !has {
			c.Added = append(c.Added, a.Addr)
		}
		c.Needed = c.Needed || !has || comment != s.Comment(a)
		delete(unwanted, a.Addr)
	}
	for a := range unwanted {
		c.Removed, c.Needed = append(c.Removed, a), true
	}
	sortAddrs(c.Removed)
	isForeign := have.Exists && !have.Ours
	if c.Needed && isForeign && !adopt {
		return Change{}, fmt.Errorf("%s exists and was not created by Sallyport, so it is left alone: give another name, or --adopt to replace its contents", s)
	}
	return c, nil
}

// ReplaceScript returns the input for `nft -f` or `ipset restore` that replaces the set's elements atomically.
func (s Set) ReplaceScript(exists bool, want []Address) string {
	if s.Table == "" {
		return s.ipset(exists, want)
	}
	return s.nft(exists, want)
}

// ParseIPSet parses the output of `ipset save`.
func (s Set) ParseIPSet(text []byte) (SetState, error) {
	found, err := parseIPSet(s, text)
	if err != nil {
		return SetState{}, fmt.Errorf("read %s: %w", s, err)
	}
	return found, nil
}

func (s Set) kernelType() string {
	switch {
	case s.Table == "" && s.Version == 4:
		return "hash:ip family inet"
	case s.Table == "":
		return "hash:ip family inet6"
	case s.Version == 4:
		return "ipv4_addr"
	}
	return "ipv6_addr"
}

// Comment returns an element's comment, which names the routes or nodes that have the address.
func (s Set) Comment(a Address) string {
	text := strings.Join(a.Names, ",")
	if s.Table == "" {
		text = OwnerComment + " " + text
	}
	// nftables takes 128 characters (NFTNL_UDATA_COMMENT_MAXLEN), ipset 255.
	return strings.ReplaceAll(escape.Brief(text, 120), `"`, "'") // neither can escape a double quote
}

var errSetNotListed = errors.New("the listing does not contain the set")
