// Package view keeps a daemon's view, which is its cached cluster state. A View follows a source, and saves each good
// Snapshot to disk. After a restart, it serves the saved Snapshot until the source answers.
package view
