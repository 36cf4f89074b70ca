package main

import (
	"fmt"
	"io"
	"net/netip"
	"strings"
	"time"

	"github.com/sallyport/sallyport/host/dnscache"
)

// printNames prints the table of "sallyport status" with the routes' hostnames and their cached addresses. SINCE is the age of
// the newest current address. BEFORE counts the addresses that only earlier DNS answers had. It prints nothing if no route has a
// hostname.
func printNames(w io.Writer, all []dnscache.Entry, now time.Time) {
	if len(all) == 0 {
		return
	}
	fmt.Fprintln(w, "\nHOST\tVIP\tADDRESSES\tSINCE\tBEFORE\tNOTE")
	for _, e := range all {
		current, before := e.Split()
		since, shown, note := "-", "none", e.Failure
		var newest time.Time
		for _, a := range e.Addresses {
			if a.Current() && a.Since.After(newest) {
				newest, since = a.Since, now.Sub(a.Since).Round(time.Second).String()
			}
		}
		if len(current) > 0 {
			shown = someAddresses(current)
		}
		if note != "" {
			note += ", for " + now.Sub(e.Since).Round(time.Second).String() // e.Since is when the failure began
		}
		safePrintf(w, "%s\t%s\t%s\t%s\t%d\t%s\n", e.Host, e.VIP, shown, since, len(before), note)
	}
}

// someAddresses returns the first few addresses for one line, and counts the rest.
func someAddresses(all []netip.Addr) string {
	texts := make([]string, 0, len(all))
	for _, a := range all {
		texts = append(texts, a.String())
	}
	return strings.ReplaceAll(abbreviate(texts), ", ", " ")
}
