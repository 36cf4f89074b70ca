package vxlan

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/datapath/tunnel"
	"github.com/sallyport/sallyport/internal/inet"
)

// Conflicts reports other software on this host that uses Sallyport's tunnel port, routing tables, ip rule priority or mark bits.
// Sallyport and that software may still work by luck, so a conflict is only reported.
func (a *Applier) Conflicts() ([]cluster.Problem, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	var problems []cluster.Problem
	report := func(kind *cluster.ProblemKind, object cluster.Object, flag, format string, args ...any) {
		problems = append(problems, kind.OnField(object, flag, fmt.Sprintf(format, args...)))
	}
	links, err := a.conn.links()
	if err != nil {
		return nil, err
	}
	for _, l := range links {
		if l.kind == "vxlan" && !isTunnelDevice(l) && l.vxlan.port == a.cfg.Port {
			report(cluster.TunnelPortClash, cluster.KindInterface.Named(l.name), "--tunnel-port",
				"is a VXLAN device of other software on Sallyport's UDP port %d: give one of the two another port, "+
					"the same on all nodes", a.cfg.Port)
		}
	}
	// This map has the address families in use, each with the words for its tables in a message.
	tableNoun := map[uint8]string{unix.AF_INET: "routing table"}
	if a.localIPv6.IsValid() {
		tableNoun[unix.AF_INET6] = "IPv6 routing table"
	}
	rules, err := a.conn.allRules(unix.AF_UNSPEC)
	if err != nil {
		return nil, err
	}
	// Work out which routing tables and ip rule priorities Sallyport uses. It always uses RulePriority, and one table for each
	// value of its fwmark bits: by default 5300 to 5331. The highest value (ReplySlot) is for the gateways' replies to pods.
	replyTable, ourBits := a.cfg.TableBase+a.cfg.Marks.ReplySlot(), a.cfg.Marks.SlotBits()
	firstTable, lastTable, priorities := a.cfg.TableBase, replyTable, []int{a.cfg.RulePriority}
	// Three optional features have further ip rules, which have our protocol number. If the host has such a rule, add its
	// priority, and extend the range of tables up to the rule's table. With the defaults, these rules point to:
	//   - 5300, for routing by source address
	//   - 5365 to 5394, the "outward" tables, with each VIP's routes to partners
	//   - 5333 to 5362, for inbound connections
	outward := a.cfg.Outward(inet.IPv4, nil)
	for _, r := range rules {
		isOutward := outward.HasTable(r.Table) && !r.Nop
		isAfterReplyTable := replyTable < r.Table && r.Table <= replyTable+a.cfg.Marks.ReplySlot()
		isOurTable := r.Table == firstTable || isOutward || isAfterReplyTable
		if r.protocol == tunnel.Protocol && isOurTable {
			lastTable, priorities = max(lastTable, r.Table), append(priorities, r.Priority)
		}
	}
	// Check the ip rules of other software, in the address families that are in use.
	for _, r := range rules {
		if r.protocol == tunnel.Protocol || tableNoun[r.Family.AF()] == "" {
			continue
		}
		r.Src = netip.Prefix{} // leave the source out of the problem's name, as earlier releases do
		object := cluster.Object{Name: ruleString(r.Rule)}
		if firstTable <= r.Table && r.Table <= lastTable {
			report(cluster.RoutingTableClash, object, "--table-base",
				"belongs to other software and points to one of Sallyport's routing tables, %d to %d: choose other tables",
				firstTable, lastTable)
		}
		if slices.Contains(priorities, r.Priority) {
			report(cluster.RulePriorityClash, object, "--rule-priority",
				"belongs to other software and has the priority of Sallyport's ip rules, so their order is undefined: "+
					"choose another priority")
		}
		// A rule conflicts if its mask covers any of our bits. The exception is a rule for one exact mark (a mask of all 32 bits)
		// in which our bits are zero, because that leaves our packets alone.
		if r.Mask&ourBits != 0 && (r.Mask != 1<<32-1 || r.Value&ourBits != 0) {
			report(cluster.FwmarkClash, object, "--mark-mask",
				"belongs to other software and matches fwmark bits %#x, of which Sallyport uses %#x: choose other bits", r.Mask,
				r.Mask&ourBits)
		}
	}
	for _, family := range slices.Sorted(maps.Keys(tableNoun)) {
		// List the routes of all tables and protocols.
		routes, err := a.conn.routes(family, 0, 0, 0)
		if err != nil {
			return nil, err
		}
		foreignRoutes := map[int]int{}
		for _, e := range routes {
			if e.protocol != tunnel.Protocol && firstTable <= e.table && e.table <= lastTable {
				foreignRoutes[e.table]++
			}
		}
		for _, table := range slices.Sorted(maps.Keys(foreignRoutes)) {
			report(cluster.RoutingTableClash, cluster.Object{Name: fmt.Sprintf("%s %d", tableNoun[family], table)}, "--table-base",
				"has %d routes of other software, and is one of Sallyport's routing tables, %d to %d: choose other tables",
				foreignRoutes[table], firstTable, lastTable)
		}
	}
	return problems, nil
}
