package dnscache

import (
	"cmp"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

func TestReplacedDestinationsStayUntilTheNewHostsAreKnown(t *testing.T) {
	const cidr, other, wild = "203.0.113.0/24", "198.51.100.0/24", "*.pay.example"
	type step struct {
		after    time.Duration
		written  string
		resolved bool
		inEffect string
	}
	for name, steps := range map[string][]step{
		"a cidr becomes a host": {
			{0, cidr, false, cidr}, {0, host, false, host + " " + cidr}, {time.Hour, host, false, host + " " + cidr},
			{0, host, true, host + " " + cidr}, {podsCacheFor - 1, host, true, host + " " + cidr}, {1, host, true, host},
		},
		"a cidr becomes a wildcard": {{0, cidr, false, cidr}, {0, wild, false, wild + " " + cidr}, {podsCacheFor, wild, false, wild}},
		"a host becomes a wildcard": {{0, host, true, host}, {0, wild, true, wild + " " + host}, {podsCacheFor, wild, true, wild}},
		"a cidr is only removed":    {{0, host + " " + cidr, false, host + " " + cidr}, {0, host, false, host}},
		"a cidr becomes another":    {{0, cidr, false, cidr}, {0, other, false, other}},
		"the edit is taken back":    {{0, cidr, false, cidr}, {0, host, false, host + " " + cidr}, {0, cidr, false, cidr}},
		"the new host is removed":   {{0, cidr, false, cidr}, {0, host, false, host + " " + cidr}, {0, other, false, other}},
	} {
		var ts Transitions
		var before []cluster.Route
		now := time.Now()
		for i, s := range steps {
			routes := []cluster.Route{{Name: "payments"}}
			for text := range strings.FieldsSeq(s.written) {
				d := cluster.Destination{Host: text}
				if p, err := netip.ParsePrefix(text); err == nil {
					d = cluster.Destination{CIDR: p}
				}
				routes[0].Destinations = append(routes[0].Destinations, d)
			}
			now = now.Add(s.after)
			ts, before = ts.Next(before, routes, func(cluster.Route, string) bool { return s.resolved }, now), routes
			var got []string
			for _, d := range ts.AddTo(routes)[0].Destinations {
				got = append(got, cmp.Or(d.Host, d.CIDR.String()))
			}
			if strings.Join(got, " ") != s.inEffect || len(ts.Notes()) > 0 != (s.inEffect != s.written) {
				t.Errorf("%s, step %d: %v are in effect, want %s; notes %v", name, i+1, got, s.inEffect, ts.Notes())
			}
		}
	}
}

// The API allows 512 destinations. The first edit has a typo in every hostname, and the second corrects it.
func TestAllDestinationsOfTheLargestRouteStay(t *testing.T) {
	var cidrs, mistyped, corrected []cluster.Destination
	for i := range 512 {
		cidrs = append(cidrs, cluster.Destination{CIDR: netip.MustParsePrefix(fmt.Sprintf("10.%d.%d.0/24", i/256, i%256))})
		mistyped = append(mistyped, cluster.Destination{Host: fmt.Sprintf("h%d.partenr.example", i)})
		corrected = append(corrected, cluster.Destination{Host: fmt.Sprintf("h%d.partner.example", i)})
	}
	var ts Transitions
	before := []cluster.Route{{Name: "payments", Destinations: cidrs}}
	for edit, hosts := range [][]cluster.Destination{mistyped, corrected} {
		routes := []cluster.Route{{Name: "payments", Destinations: hosts}}
		ts, before = ts.Next(before, routes, func(cluster.Route, string) bool { return false }, time.Now()), routes
		if lost := withoutDestinations(cidrs, ts.AddTo(routes)[0].Destinations); len(lost) > 0 {
			t.Errorf("after edit %d, pods reach %d of the replaced CIDRs from the node's IP", edit+1, len(lost))
		}
	}
}
