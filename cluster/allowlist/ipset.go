package allowlist

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
)

// ipset returns the commands for `ipset restore` that give the set the addresses in want. They fill a second set and swap the
// two, since `ipset restore` is not a transaction. Unless exists is true, they also create the set.
func (s Set) ipset(exists bool, want []Address) string {
	var b strings.Builder
	name := s.KernelName()
	next := name + "~"
	if !exists {
		fmt.Fprintf(&b, "create %s %s comment -exist\n", name, s.kernelType())
	}
	// Reuse a set that an interrupted restore left behind.
	fmt.Fprintf(&b, "create %s %s comment -exist\nflush %s\n", next, s.kernelType(), next)
	for _, a := range want {
		fmt.Fprintf(&b, "add %s %s comment %q\n", next, a.Addr, s.Comment(a))
	}
	fmt.Fprintf(&b, "swap %s %s\ndestroy %s\n", next, name, next)
	return b.String()
}

var (
	// The groups are the set's name, its type, its family, and the other options.
	ipsetCreate = regexp.MustCompile(`^create (\S+) (\S+)( family \S+)?(.*)$`)
	// The groups are the set's name, the element, and its options.
	ipsetAdd     = regexp.MustCompile(`^add (\S+) (\S+)(.*)$`)
	ipsetComment = regexp.MustCompile(` comment "([^"]*)"`)
)

// parseIPSet parses the output of `ipset save`. A set is ours if it has the comment option and every element's comment begins
// with OwnerComment.
func parseIPSet(s Set, text []byte) (SetState, error) {
	var state SetState
	for line := range strings.Lines(string(text)) {
		line = strings.TrimRight(line, "\n")
		if m := ipsetCreate.FindStringSubmatch(line); m != nil && m[1] == s.KernelName() {
			state = SetState{
				Exists: true, Type: m[2] + m[3], Ours: strings.Contains(m[4]+" ", " comment "), Addresses: map[netip.Addr]string{},
			}
			continue
		}
		m := ipsetAdd.FindStringSubmatch(line)
		if m == nil || m[1] != s.KernelName() || !state.Exists {
			return SetState{}, fmt.Errorf("not understood: %q", line)
		}
		comment := ""
		if c := ipsetComment.FindStringSubmatch(m[3]); c != nil {
			comment = c[1]
		}
		state.Ours = state.Ours && strings.HasPrefix(comment, OwnerComment+" ")
		if a, err := netip.ParseAddr(m[2]); err == nil {
			state.Addresses[a] = comment
		} else {
			state.NonAddresses = append(state.NonAddresses, m[2])
		}
	}
	if !state.Exists {
		return SetState{}, errSetNotListed
	}
	return state, nil
}
