package main

import (
	"fmt"
	"io"
	"slices"

	"github.com/sallyport/sallyport/host/status"
)

// printCloud prints the state of each cloud VIP, as last reported by this gateway's --mover, the command that calls the cloud's
// API. The anchor is the private address of the gateway's host that the cloud maps the VIP to.
func printCloud(w io.Writer, vips []status.VIP) {
	if !slices.ContainsFunc(vips, func(v status.VIP) bool { return v.Cloud != nil }) {
		return
	}
	fmt.Fprintln(w, "\nIN THE CLOUD\tANCHOR\tSTATE")
	for _, v := range vips {
		if v.Cloud == nil {
			continue
		}
		anchor := "none"
		if v.Cloud.Anchor.IsValid() {
			anchor = v.Cloud.Anchor.String()
		}
		safePrintf(w, "%s\t%s\t%s\n", v.Addr, anchor, string(v.Cloud.State))
	}
}
