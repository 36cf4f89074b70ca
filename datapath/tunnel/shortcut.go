package tunnel

import "github.com/sallyport/sallyport/internal/inet"

// The kernel walks through the ip rules for each packet that it routes, and each VIP has some. Most packets have no fwmark:
// those of other pods, the host's own and the tunnel's. The shortcut is a goto rule that lets them skip the VIPs' rules.

// With at most fewVIPs VIPs, walking their rules costs no more than the shortcut would.
const fewVIPs = 2

// lastPriority is the last rule priority before that of the main table.
const lastPriority = 32765

// UnmarkedPriority returns the priority of Sallyport's rules for packets without a fwmark. They come directly after the rules
// for fwmarks, and the shortcut jumps to them.
func (c Config) UnmarkedPriority() int { return min(c.RulePriority+1, lastPriority) }

// shortcutPriority returns the priority of the goto rule. Sallyport's rules for fwmarks use the priorities from RulePriority-2
// to RulePriority, so it comes just before them.
func (c Config) shortcutPriority() int { return c.RulePriority - 3 }

// ShortcutSkips reports whether the shortcut leads past rules of the priority.
func (c Config) ShortcutSkips(priority int) bool {
	return c.shortcutPriority() <= priority && priority <= c.RulePriority
}

// shortcut returns two rules, or nil if the priorities leave no room for them. The first does nothing, and is only the goto's
// target. The second is the goto, which matches the packets whose fwmark is zero under the mask.
//
// Neither rule looks up table. They have a table only because a Plan recognizes its own rules by their tables.
func (c Config) shortcut(family inet.Family, table int) []Rule {
	if c.shortcutPriority() < 1 || c.ShortcutSkips(c.UnmarkedPriority()) {
		return nil
	}
	return []Rule{
		{Family: family, Table: table, Priority: c.UnmarkedPriority(), Nop: true},
		{Family: family, Table: table, Priority: c.shortcutPriority(), Mask: c.Marks.Mask, Goto: c.UnmarkedPriority()},
	}
}
