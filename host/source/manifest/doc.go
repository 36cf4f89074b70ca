// Package manifest is the source `dir:PATH`: the cluster's objects as YAML and JSON files in a folder, taken as they
// are written. It is for hosts without Kubernetes, for tests and the demo, and it reads files once for `sallyport
// check`.
//
// Symbolic links to files and folders are followed, and no folder is read twice. Names that begin with a dot are
// skipped.
//
// A read error never removes anything: a broken file keeps the objects that it last had, a folder that vanishes keeps
// all of them, and a Problem says so. An object is removed only by deleting its file, or by taking it out of a file
// that is otherwise valid.
package manifest
