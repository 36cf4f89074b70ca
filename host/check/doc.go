// Package check inspects the host that an agent or gateway runs on. It checks the host before that process starts, scans for
// conflicts with other software, and collects the facts that packages doctor and trace judge.
//
// The files without a build constraint also compile for macOS and Windows, where the kubectl plugin uses them.
package check
