package steer

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	nf "github.com/sallyport/sallyport/netfilter"
)

const (
	maxLabelLength = 63 // in bytes (RFC 1035, 2.3.4)
	fewNames       = 8  // are compared one after the other
	maxSplits      = 6  // in a row; the kernel follows 16 chains at most
)

// search returns chains that apply the rule to a DNS question for one of the hosts, whose name begins at the offset, and
// the action that enters them. The kernel tries rules one by one, so the chains form a tree that leaves only a few names
// to compare with. It begins with the length of the first label.
//
// A wildcard is behind every length, and in no tree: 63 trees would take long to apply.
func search(hosts []string, at int, prefix string, rule nf.Rule) (first nf.GotoByByte, chains []nf.Chain) {
	first = nf.GotoByByte{At: at, To: map[int]string{}}
	for n := 1; n <= maxLabelLength; n++ {
		var wildcards, names []nf.Question
		for _, host := range hosts {
			if behind, wild := strings.CutPrefix(host, "*."); wild {
				wildcards = append(wildcards, nf.Question{Name: behind, At: at + 1 + n})
			} else if strings.IndexByte(host, '.') == n {
				names = append(names, nf.Question{Name: host, At: at})
			}
		}
		if len(wildcards)+len(names) > 0 {
			root := nf.Chain{Name: fmt.Sprintf("%s-%d", prefix, n), Rules: forEach(wildcards, rule)}
			first.To[n], chains = root.Name, append(chains, tree(root, names, rule, maxSplits)...)
		}
	}
	return first, chains
}

// tree returns the chain with rules for the names, followed by the chains that it branches to.
func tree(root nf.Chain, names []nf.Question, rule nf.Rule, splits int) []nf.Chain {
	if len(names) <= fewNames || splits == 0 {
		root.Rules = append(root.Rules, forEach(names, rule)...)
		return []nf.Chain{root}
	}
	at, groups := split(names)
	next := nf.GotoByByte{At: at, To: map[int]string{}}
	var branches []nf.Chain
	for _, b := range slices.Sorted(maps.Keys(groups)) {
		branch := nf.Chain{Name: fmt.Sprintf("%s-%x", root.Name, b)}
		next.To[int(b)] = branch.Name
		if 'a' <= b && b <= 'z' {
			next.To[int(b-'a'+'A')] = branch.Name
		}
		branches = append(branches, tree(branch, groups[b], rule, splits-1)...)
	}
	root.Rules = append(root.Rules, nf.Rule{Action: next})
	return append([]nf.Chain{root}, branches...)
}

// split groups the names by their byte at the offset where the largest group is smallest.
func split(names []nf.Question) (at int, groups map[byte][]nf.Question) {
	var wires [][]byte
	for _, name := range names {
		wires = append(wires, name.Wire())
	}
	shortest := slices.MinFunc(wires, func(a, b []byte) int { return len(a) - len(b) })
	best, smallest := 0, len(names)
	for i := range shortest {
		var having [256]int
		for _, wire := range wires {
			having[wire[i]]++
		}
		if largest := slices.Max(having[:]); largest < smallest {
			best, smallest = i, largest
		}
	}
	groups = map[byte][]nf.Question{}
	for i, wire := range wires {
		groups[wire[best]] = append(groups[wire[best]], names[i])
	}
	return names[0].At + best, groups
}

// forEach returns the rule once for each name.
func forEach(names []nf.Question, rule nf.Rule) (rules []nf.Rule) {
	for _, name := range names {
		rule.Match.Asks = &name
		rules = append(rules, rule)
	}
	return rules
}
