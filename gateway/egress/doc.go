// Package egress makes packets with a VIP as their source leave by the VIP's interface.
//
// Unlike the other steps of an apply, this one remembers its result. It skips the route lookups for the partners until
// the destinations change, the kernel reports a change, or a timer expires.
package egress
