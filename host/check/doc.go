// Package check reads the host that a daemon runs on. It runs the checks before a start, scans for conflicts with other
// software, and collects the facts that packages doctor and trace judge.
//
// The files without a build constraint also compile for macOS and Windows, where the kubectl plugin uses them.
package check
