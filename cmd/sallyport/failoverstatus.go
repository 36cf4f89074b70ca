package main

import (
	"io"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/host/status"
)

// printLastFailover prints the latest change of holder that any gateway in programs has seen.
func printLastFailover(w io.Writer, programs []status.Status, now time.Time) {
	// The holder's record is best: a gateway that was cut off learns of a failover late.
	records := map[netip.Addr]status.VIP{}
	var longestUptime time.Duration
	hasGateway := false
	for _, s := range programs {
		if s.Program != "gateway" {
			continue
		}
		hasGateway = true
		longestUptime = max(longestUptime, now.Sub(s.Started))
		for _, v := range s.VIPs {
			if _, known := records[v.Addr]; v.Failover != nil && (v.Held || !known) {
				records[v.Addr] = v
			}
		}
	}
	var last status.VIP
	for _, v := range records {
		if last.Failover == nil || v.Failover.At.After(last.Failover.At) {
			last = v
		}
	}
	if f := last.Failover; f != nil {
		safePrintf(w, "Last failover: VIP %s from %s to %s, %v ago, in %.0f ms (%s)\n",
			last.Addr, f.From, f.To, now.Sub(f.At).Round(time.Second), f.Seconds*1000, f.Reason)
	} else if hasGateway {
		safePrintf(w, "Last failover: none seen in %v of uptime\n", longestUptime.Round(time.Second))
	}
}
