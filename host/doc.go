// Package host is what the agent and the gateway have in common on one host: the
// view of the cluster and its saved copy, the nftables applier, and
// the HTTP endpoint with status and metrics.
//
// The files without a build constraint also compile for macOS and Windows, where the kubectl plugin reads their types.
package host
