// Package view keeps a daemon's view, which is its cached cluster state. A View gets that state, a cluster.Snapshot, from a
// Source: the API server or a directory of manifests. It saves the Snapshot to disk a few seconds after a change. If the Source
// does not answer within a second after a restart, the View serves the saved Snapshot until it does.
package view
