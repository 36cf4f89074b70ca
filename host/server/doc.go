// Package server is a daemon's HTTP endpoint. It serves the status, the metrics and the health checks, and takes
// requests such as a handover. It also decides which clients need a token. Most metrics are derived from a
// status.Status at each scrape.
//
// The package also compiles for macOS and Windows, where the kubectl plugin uses its paths and headers.
package server
