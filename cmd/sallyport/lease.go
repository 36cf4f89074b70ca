package main

import (
	"fmt"
	"io"

	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/status"
)

// printLease says which lease the default timing has chosen. It prints nothing for a fixed lease.
func printLease(w io.Writer, gateway string, l status.Lease) {
	why, adapts := map[string]string{
		election.LeaseQuiet:   "no gateway has paused",
		election.LeasePauses:  fmt.Sprintf("a gateway or the network has paused for %.0f ms", l.PauseSeconds*1000),
		election.LeaseNoSpare: "too few gateways are up for a failover",
	}[l.Reason]
	if adapts {
		say(w, "%s grants a lease of %.0f ms, because %s.\n", gateway, l.Seconds*1000, why)
	}
}
