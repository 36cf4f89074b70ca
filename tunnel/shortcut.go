package tunnel

// The kernel walks through the ip rules for each packet that it routes, and each VIP has some. Most packets have no
// mark: those of other pods, the host's own and the tunnel's.

// fewVIPs have rules that cost no more than the shortcut past them.
const fewVIPs = 2

// lastPriority is the last before the main table's.
const lastPriority = 32765

// Unmarked is the priority of our rules for packets without a mark: behind those for marks, where the shortcut ends.
func (c Config) Unmarked() int { return min(c.RulePriority+1, lastPriority) }

// shortcutPriority is before our first rule for a mark.
func (c Config) shortcutPriority() int { return c.RulePriority - 3 }

// Skips reports whether the shortcut leads past rules of the priority.
func (c Config) Skips(priority int) bool {
	return c.shortcutPriority() <= priority && priority <= c.RulePriority
}

// shortcut returns no rules where the priorities leave no room for them.
func (c Config) shortcut(ipv6 bool, table int) []Rule {
	if c.shortcutPriority() < 1 || c.Skips(c.Unmarked()) {
		return nil
	}
	return []Rule{
		{IPv6: ipv6, Table: table, Priority: c.Unmarked()},
		{IPv6: ipv6, Table: table, Priority: c.shortcutPriority(), Mask: c.Marks.Mask, Past: c.Unmarked()},
	}
}
