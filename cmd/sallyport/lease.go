package main

import (
	"fmt"
	"io"

	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/status"
)

// printLease prints the line of "sallyport status" about a gateway's lease. With --timing default, the lease's length adapts
// to the pauses that the gateways observe, and the line gives the length and its reason. A fixed lease has no line.
func printLease(w io.Writer, gateway string, l status.Lease) {
	why, adapts := map[string]string{
		election.LeaseQuiet:   "no pause has cost a lease",
		election.LeasePauses:  fmt.Sprintf("a gateway or the network has paused for %.0f ms", l.PauseSeconds*1000),
		election.LeaseNoSpare: "too few gateways are up for a failover",
	}[l.Reason]
	if adapts {
		safePrintf(w, "%s grants a lease of %.0f ms, because %s.\n", gateway, l.Seconds*1000, why)
	}
}
