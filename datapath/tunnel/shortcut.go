package tunnel

// The kernel walks through the ip rules for each packet that it routes, and each VIP has some. Most packets have no fwmark:
// those of other pods, the host's own and the tunnel's. The shortcut is a goto rule that lets them skip the VIPs' rules.

// fewVIPs is the number of VIPs up to which their rules cost no more than the shortcut past them.
const fewVIPs = 2

// lastPriority is the last rule priority before that of the main table.
const lastPriority = 32765

// UnmarkedPriority returns the priority of our rules for packets without a mark. It follows the rules for marks, and the
// shortcut ends there.
func (c Config) UnmarkedPriority() int { return min(c.RulePriority+1, lastPriority) }

// shortcutPriority returns the priority just before our first rule for a mark.
func (c Config) shortcutPriority() int { return c.RulePriority - 3 }

// ShortcutSkips reports whether the shortcut leads past rules of the priority.
func (c Config) ShortcutSkips(priority int) bool {
	return c.shortcutPriority() <= priority && priority <= c.RulePriority
}

// shortcut returns the goto rule and its target, or nil if the priorities leave no room for them.
func (c Config) shortcut(ipv6 bool, table int) []Rule {
	if c.shortcutPriority() < 1 || c.ShortcutSkips(c.UnmarkedPriority()) {
		return nil
	}
	return []Rule{
		{IPv6: ipv6, Table: table, Priority: c.UnmarkedPriority(), Nop: true},
		{IPv6: ipv6, Table: table, Priority: c.shortcutPriority(), Mask: c.Marks.Mask, Goto: c.UnmarkedPriority()},
	}
}
