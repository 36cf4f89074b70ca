// Package reconcile runs a level-triggered function: soon after a request, with close requests coalesced into one run;
// again after a failure; and periodically, to undo what other programs changed in the kernel.
//
// The periodic run, every 30 s, is needed because the kernel sends no event for changes to iptables-legacy, to most
// sysctls, or for a detached BPF program.
//
// A loop is stuck when one step of a run takes two minutes. Only a stuck loop fails /healthz, and so gets the process restarted.
// A restart would not help a loop whose runs return errors, and would make a slow one start over.
package reconcile
