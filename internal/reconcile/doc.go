// Package reconcile runs a level-triggered function: soon after a request, with close requests coalesced into one run;
// again after a failure; and periodically, to undo what other programs changed in the kernel.
//
// The periodic run, every 30 s, is needed because the kernel sends no event for changes to iptables-legacy, to most
// sysctls, or for a detached BPF program.
//
// A loop is stuck when one step of a run takes two minutes. Only that fails /healthz, because a restart does not help a
// loop that fails, and sets back one that is slow.
package reconcile
