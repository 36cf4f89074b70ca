// Package egress makes packets with a VIP as their source leave by the VIP's interface, even if the host's routes would choose
// another. It maintains routing tables for that, which it derives from the host's own routes to the partners.
//
// The gateway reapplies its desired state after every change in the cluster, and most of its steps then start from scratch.
// This package instead caches those routes of the host, because looking them up is slow. It looks them up again when the
// EgressRoutes' destinations change, the kernel reports a change, or a timer expires.
package egress
