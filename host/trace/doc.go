// Package trace follows one packet from its pod to the partner and back, using the state that agents and gateways found in
// their kernels. It reports the result of each step, and the fix for the first wrong one. The package does no I/O.
//
// Agents and gateways collect that state by computing what an apply would change in their kernel. This one mechanism covers
// rules, sets, kernel routes and devices, including the fence and the VXLAN segment. It does not cover the fast path's BPF
// programs, or the relay of a running handover.
//
// Without a destination, the command asks only the API server. Application developers can thus use it without the
// permission for a port-forward, which would also allow the commands handover and alone.
package trace
