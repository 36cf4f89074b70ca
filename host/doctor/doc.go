// Package doctor evaluates the facts that agents and gateways collect on their hosts. It finds the settings, other software
// and limits that keep, or may keep, Sallyport from working, and gives a fix for each. The checks are a list of small
// functions of those facts. The package does no I/O.
//
// `sallyport status` begins with the findings of the same checks, so that it cannot disagree with `sallyport doctor`.
//
// The agents and gateways test for kernel features in nftables transactions that are then aborted. Version numbers are
// unreliable, because distributions backport features to old kernels and omit them from new ones.
package doctor
