// Package manifest is the source `dir:PATH`, which reads the cluster's objects from YAML and JSON files in a directory.
// It is for hosts without Kubernetes, for tests and for the demo. It also reads the files for `sallyport check`.
//
// Symbolic links to files and directories are followed, and no directory is read twice. Names that begin with a dot are
// skipped.
//
// A read error never removes anything: a broken file keeps the objects that it last had, a directory that vanishes
// keeps all of them, and a Problem says so. An object is removed only by deleting its file, or by taking it out of a
// file that is otherwise valid.
package manifest
