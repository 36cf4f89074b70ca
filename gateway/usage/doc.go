// Package usage counts a gateway's connections and source ports. It limits each namespace to its fair "share" of the source
// ports and conntrack entries, and each pod to its route's connectionsPerPod.
//
// Each gateway works out shares and limits from its own conntrack table, so nothing more has to be replicated. The
// kernel's "ct count" would forget the connections at a handover, and gets slower with each open one. No rule exists
// before the first restriction.
//
// A share belongs to a namespace, because all replicas of an application that leaks connections have the same bug. All
// of the namespace's pods are rejected, or new replicas would take the rest.
//
// A fast leak could use up ports or conntrack entries between two counts. A gateway therefore counts early when the
// table has grown by an eighth of the scarcest resource's free part. It also limits the rate of new connections of a
// namespace that nears its share. That leaves it two seconds to count and apply, however fast the leak is.
package usage
