package tunnel

import (
	"errors"
	"math/bits"
	"net/netip"

	"github.com/sallyport/sallyport/internal/inet"
)

// On a gateway with several networks, each VIP has an outward table: a routing table with its routes to the partners.
// A packet from the tunnel selects that table by the VIP's fwmark.

// OutwardTable returns the number of a VIP's outward table. The outward tables follow BypassTable, the last table of an agent.
// With the defaults, TableBase is 5300 and BypassTable 5364. If the agent's table for the VIP (w.Table) is 5302, this is 5366.
func (c Config) OutwardTable(w PolicyRoute) int { return c.BypassTable() + w.Table - c.TableBase }

// outwardPriority returns the priority of the ip rules for the outward tables. An agent on the same host uses the same fwmarks,
// so these rules must come before the agent's first one, which has shortcutPriority.
func (c Config) outwardPriority() int { return c.shortcutPriority() - 1 }

// CheckOutwardRoom returns an error if no rule priorities or table numbers are left for the outward tables. Their rules need
// priorities both before and after Sallyport's other rules, and all must come before the main table's rule (see lastPriority).
func (c Config) CheckOutwardRoom() error {
	switch {
	case c.outwardPriority() < 1 || c.UnmarkedPriority() == lastPriority:
		return errors.New("give --rule-priority a number from 5 to 32763")
	case c.BypassTable()+c.Marks.ReplySlot() > lastTable:
		return errors.New("give --table-base a lower number")
	}
	return nil
}

// ErrorBit returns the highest fwmark bit outside the mask. It marks the ICMP errors that a gateway itself sends to partners.
// Such an error needs the VIP's fwmark to select the outward table. But that fwmark alone would match the agent's ip rule, and
// send the error into the tunnel. The gateway sets the bit only for one route lookup.
func (m Marks) ErrorBit() uint32 { return 1 << 31 >> bits.LeadingZeros32(^m.Mask) }

// Outward returns a plan with the ip rules for the outward tables of one address family. The caller adds the routes. A packet
// that has no route in its table skips Sallyport's other rules, and follows the host's own routes.
func (c Config) Outward(family inet.Family, policyRoutes []PolicyRoute) Plan {
	// A slot is a value of Sallyport's fwmark bits (see Marks). VIPs get the slots 1 to ReplySlot-1, and each slot has a table.
	p := Plan{Family: family, FirstTable: c.BypassTable() + 1, LastTable: c.BypassTable() + c.Marks.ReplySlot() - 1}
	if len(policyRoutes) == 0 {
		return p
	}
	// Each VIP has four rules. The first two look up its table: one for packets from the tunnel, and one for the host's own ICMP
	// errors (iif lo). If the table has no route, the other two jump to a no-op rule that comes after all of Sallyport's rules.
	// The jumps and the no-op rule look up no table. They still have one, because a Plan recognizes its rules by their tables.
	lookUpPriority := c.outwardPriority()
	afterAllRules := c.UnmarkedPriority() + 1
	bit := c.Marks.ErrorBit()
	p.Rules = []Rule{{Family: family, Table: p.FirstTable, Priority: afterAllRules, Nop: true}}
	for _, w := range policyRoutes {
		table := c.OutwardTable(w)
		p.Rules = append(p.Rules,
			Rule{Family: family, Table: table, Priority: lookUpPriority, InDevice: c.Device, Value: w.Mark, Mask: c.Marks.Mask},
			Rule{Family: family, Table: table, Priority: lookUpPriority, InDevice: "lo", Value: w.Mark | bit, Mask: c.Marks.Mask | bit},
			Rule{
				Family: family, Table: table, Priority: lookUpPriority + 1,
				InDevice: c.Device, Value: w.Mark, Mask: c.Marks.Mask, Goto: afterAllRules,
			},
			Rule{
				Family: family, Table: table, Priority: lookUpPriority + 1, InDevice: "lo",
				Value: w.Mark | bit, Mask: c.Marks.Mask | bit, Goto: afterAllRules,
			},
		)
	}
	return p
}

// OutwardMarks reads from the kernel's ip rules which VIPs have an outward table, and returns their fwmarks. A lookup rule has
// only the fwmark. The VIP comes from a reservation: a rule that routes nothing, and only records which VIP (ReservedFor) has a
// fwmark. The rules must be in the kernel's order, in which the reservations are last.
func OutwardMarks(rules []Rule) map[netip.Addr]uint32 {
	selects := map[uint32]bool{}
	marks := map[netip.Addr]uint32{}
	for _, r := range rules {
		switch {
		case r.InDevice != "" && r.Goto == 0: // a lookup rule of Outward
			selects[r.Value] = true
		case r.ReservedFor.IsValid() && selects[r.Value]:
			marks[r.ReservedFor] = r.Value
		}
	}
	return marks
}
