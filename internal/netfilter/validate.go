package netfilter

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Validate checks that the table can be applied: every name that it refers to exists, and every match is complete.
func (t Table) Validate() error {
	var errs []error
	bad := func(format string, args ...any) {
		errs = append(errs, fmt.Errorf("table %s: "+format, append([]any{t.Name}, args...)...))
	}
	if !strings.HasPrefix(t.Name, "sally") || len(t.Name) > 16 {
		bad("the name must begin with sally and have at most 16 characters")
	}
	// regular has the chains without a hook, the only ones that a rule can go to.
	regular, sets := map[string]bool{}, map[string]bool{}
	for _, c := range t.Chains {
		if c.Hook == "" {
			regular[c.Name] = true
		}
	}
	for _, s := range t.Sets {
		sets[s.Name] = true
	}
	for _, s := range t.SocketSets {
		sets[s.Name] = true
	}
	for _, s := range t.SenderSets {
		sets[s.Name] = true
	}
	for _, s := range t.InterfaceSets {
		sets[s.Name] = true
	}
	// A Classifier maps each source address to a "class", which is a list of destinations ("targets").
	classifiers, hasDefault := map[string]bool{}, map[string]bool{}
	for _, c := range t.Classifiers {
		classifiers[c.Name], hasDefault[c.Name] = true, len(c.DefaultTargets) > 0
		for i, s := range c.Sources {
			if s.Class < 0 || s.Class >= len(c.Classes) {
				bad("classifier %s: source %s has class %d of %d", c.Name, s.Addr, s.Class, len(c.Classes))
			}
			// Fallback is the index of a second class plus 1, or 0 for none.
			allowsNoFallback := c.Inbound || c.BeforeDNAT
			isInRange := s.Fallback >= 0 && s.Fallback <= len(c.Classes)
			if !isInRange || (s.Fallback > 0 && allowsNoFallback) {
				bad("classifier %s: source %s cannot have the second class %d", c.Name, s.Addr, s.Fallback-1)
			}
			if i > 0 && c.Sources[i-1].compare(s) >= 0 {
				bad("classifier %s: source %s comes twice, or out of order", c.Name, s.Addr)
			}
		}
		for _, targets := range slices.Concat(c.Classes, [][]Target{c.DefaultTargets}) {
			if slices.ContainsFunc(targets, func(t Target) bool { return t.Value == 0 || !t.CIDR.IsValid() }) {
				bad("classifier %s: a target has no destination or the value 0", c.Name)
			}
			if (c.Inbound || c.BeforeDNAT) && slices.ContainsFunc(targets, func(t Target) bool { return len(t.Ports) > 0 }) {
				bad("classifier %s: a target has ports, which this kind cannot match", c.Name)
			}
		}
	}
	balancers := map[string]bool{}
	for _, s := range t.LoadBalancers {
		balancers[s.Name] = true
	}
	for _, name := range t.CounterNames() {
		if strings.HasPrefix(name, "_") {
			bad("counter %s: a name must begin with a letter", name)
		}
	}
	for _, c := range t.Chains {
		for i, r := range c.Rules {
			at := fmt.Sprintf("chain %s rule %d", c.Name, i+1)
			m := r.Match
			for _, s := range []string{m.InSet, m.SrcSet, m.NotSrcSet, m.DstSet, m.OriginalSrcSet, m.OriginalDstSet, m.NotSrcSocket, m.NotSenders, m.InnerSrcSet, m.InnerDstSet} {
				if s != "" && !sets[s] {
					bad("%s: there is no set %s", at, s)
				}
			}
			if r.Match.Unselected != "" && !classifiers[r.Match.Unselected] {
				bad("%s: there is no classifier %s", at, r.Match.Unselected)
			}
			// Unselected matches the sources without a class. It could never match here: default targets give every source a class.
			if hasDefault[r.Match.Unselected] {
				bad("%s: classifier %s has a class for every source", at, r.Match.Unselected)
			}
			hasSrcPort := r.Match.SrcPorts != Ports{} || r.Match.SrcPortIn != nil || r.Match.NotSrcSocket != ""
			if len(r.Match.Protocol) == 0 && (r.Match.DstPort != 0 || hasSrcPort) {
				bad("%s: a port needs a protocol", at)
			}
			if r.Match.Percent > 99 {
				bad("%s: %d%% is no share from 1%% to 99%%", at, r.Match.Percent)
			}
			for _, p := range r.Match.Protocol {
				if ProtocolNumbers[p] == 0 {
					bad("%s: there is no protocol %s", at, p)
				}
			}
			for _, to := range chainsOf(r.Action) {
				if !regular[to] {
					bad("%s: there is no regular chain %s to go to", at, to)
				}
			}
			switch a := r.Action.(type) {
			case DNAT:
				if !balancers[a.By] {
					bad("%s: there is no spread %s", at, a.By)
				}
			case Classify:
				if !classifiers[a.By] {
					bad("%s: there is no classifier %s", at, a.By)
				}
			}
		}
	}
	return errors.Join(errs...)
}

// chainsOf returns the chains in which an action may continue.
func chainsOf(a Action) []string {
	switch a := a.(type) {
	case Goto:
		return []string{a.Chain}
	case Jump:
		return []string{a.Chain}
	case GotoBySource:
		return slices.Collect(maps.Values(a))
	case GotoByDestination:
		return slices.Collect(maps.Values(a))
	case GotoByMark:
		return slices.Collect(maps.Values(a.To))
	case GotoByConnMark:
		return slices.Collect(maps.Values(a.To))
	case Classify:
		return slices.Collect(maps.Values(a.To))
	}
	return nil
}

// CounterNames returns the sorted names of all counters of the table, including those that only rules name.
func (t Table) CounterNames() []string {
	names := make([]string, 0, len(t.Counters))
	seen := make(map[string]bool, len(t.Counters))
	add := func(name string) {
		if !seen[name] {
			seen[name] = true
			names = append(names, name)
		}
	}
	for _, name := range t.Counters {
		add(name)
	}
	for _, c := range t.Chains {
		for _, r := range c.Rules {
			if r.Count != "" {
				add(r.Count)
			}
			if a, ok := r.Action.(CountConnMark); ok {
				for _, name := range a.Names {
					add(name)
				}
			}
		}
	}
	slices.Sort(names)
	return names
}
