// Package usage counts a gateway's connections and source ports. It limits each namespace to its fair "share" of the source
// ports and conntrack entries, and each pod to its route's connectionsPerPod.
//
// Each gateway counts by dumping its own conntrack table, so nothing but that table has to be replicated. The nftables
// expression "ct count" is not used: it would forget the connections when the VIP moves, and gets slower with each open one.
// The package adds nftables rules only once a namespace or pod has to be restricted.
//
// A large table is not dumped again while none of its entries changes (tally.go).
//
// A share belongs to a namespace, because all replicas of an application that leaks connections have the same bug. Once a
// namespace has used up its share, new connections of all its pods are rejected. Otherwise new replicas would take the remaining
// ports.
//
// A fast leak could use up ports or conntrack entries between two counts. A gateway therefore counts early once the table has
// grown by an eighth of the room that was left at the last count. That room is the free ports or the free entries, whichever are
// fewer: with 8,000 left, it counts after 1,000 new connections. It also limits the rate of new connections of a namespace that
// nears its share. That leaves the gateway two seconds to count and to apply a restriction, however fast the leak is.
package usage
