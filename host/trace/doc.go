// Package trace follows one packet from its pod to the partner and back, using the state that agents and gateways found in
// their kernels. It reports the result of each step, and the fix for the first wrong one. The package does no I/O.
//
// Agents and gateways collect that state by comparing their kernel with the state that they want there. This one mechanism
// covers rules, sets, kernel routes and devices, including the fence (the rules that drop a VIP's packets without a lease) and
// the VXLAN network of BGP and cloud VIPs. It does not cover the fast path's BPF programs, or the rules that relay packets to
// the next holder during a handover.
//
// Without a destination, `sallyport trace` asks only the API server. Application developers can thus use it without the
// permission for a port-forward, which would also allow the commands that move VIPs, `sallyport handover` and `sallyport alone`.
package trace
