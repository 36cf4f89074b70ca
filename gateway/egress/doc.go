// Package egress makes packets with a VIP as their source leave by the VIP's interface.
//
// The gateway reapplies its desired state after every change in the cluster, and most of its steps then start from scratch.
// This package instead remembers the kernel's routes to the partners, because looking them up is slow. It looks them up again
// when the destinations change, the kernel reports a change, or a timer expires.
package egress
