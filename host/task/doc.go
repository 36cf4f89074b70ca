// Package task runs the long-lived goroutines of a daemon, each with its scheduling priority. The first failure stops
// all of them. The package also tells systemd when the daemon is ready.
package task
