// Package leaks judges the connections of selected pods that bypass the VIP. It uses no clock and no I/O.
//
// The node's rules end such a connection at its next packet (see steer.Grace). This package has the two jobs that they cannot do.
//
// The first job is the grace. A connection may be older than its route, and in the middle of a request. The kernel does not record
// when a connection began. So when a pod gains a route, or a route gains a destination, the rules spare all of that pod's or that
// destination's open connections for the time Grace.
//
// The second job is the report. The Detector compares conntrack entries with the plan, and does not rely on the rules, because
// the cause of a leak may be that the rules are missing. It also picks the entries that the agent must end itself: an idle
// connection sends no packet for the rules to judge.
//
// # What else looks like a leak
//
//   - A connection to another site at a hostname's address, as on a CDN. It is spared, unless it is older than the pod's
//     route to the hostname.
//   - A connection to a pod of a deleted node, if a route has 0.0.0.0/0. It is spared for an hour, in which the Node may
//     return, and is not reported.
//   - A connection of another pod that has the same address in the view. It is spared for as long as both pods claim the address.
package leaks
