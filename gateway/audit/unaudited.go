package audit

import (
	"bytes"
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// A route without audit has no records, which a search must not take for a proof that it had no connections. So a VIP's holder
// lists such routes in its HolderEvent, and repeats that record when the list changes. An event of its own would not do, because
// earlier releases take an unknown event for a damaged line.

// RouteIP is a route with one of its egress IPs. Its text is ROUTE=IP.
type RouteIP struct {
	Route string
	IP    netip.Addr
}

func (r RouteIP) String() string { return r.Route + "=" + r.IP.String() }

// MarshalText implements encoding.TextMarshaler.
func (r RouteIP) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *RouteIP) UnmarshalText(text []byte) (err error) {
	i := bytes.LastIndexByte(text, '=')
	r.Route = string(text[:max(i, 0)])
	r.IP, err = netip.ParseAddr(string(text[i+1:]))
	return err
}

// maxUnauditedBytes keeps a HolderEvent below the 64 KiB at which readers take a line for damaged.
const maxUnauditedBytes = 60 << 10

// fitsIntoLine reports whether a HolderEvent has room for the list.
func fitsIntoLine(unaudited []RouteIP) bool {
	size := 0
	for _, r := range unaudited {
		size += len(r.String()) + len(`"",`)
	}
	return size <= maxUnauditedBytes
}

// unauditedOf returns the plan's routes without audit, sorted, by VIP. before is the previous result. A route also keeps the
// egress IPs that it had there, because its open connections do.
func unauditedOf(plan cluster.Plan, before map[netip.Addr][]RouteIP) map[netip.Addr][]RouteIP {
	byVIP, isUnaudited := map[netip.Addr][]RouteIP{}, map[string]bool{}
	for i := range plan.Routes {
		if r := &plan.Routes[i]; !r.Audit {
			isUnaudited[r.Name] = true
			for _, vip := range r.VIPs {
				byVIP[vip] = append(byVIP[vip], RouteIP{r.Name, r.Sources.Of(vip)})
			}
		}
	}
	for vip, list := range before {
		for _, r := range list {
			if isUnaudited[r.Route] {
				byVIP[vip] = append(byVIP[vip], r)
			}
		}
	}
	for vip, list := range byVIP {
		slices.SortFunc(list, func(a, b RouteIP) int { return cmp.Or(strings.Compare(a.Route, b.Route), a.IP.Compare(b.IP)) })
		byVIP[vip] = slices.Compact(list)
	}
	return byVIP
}

// unauditedAt returns the VIP's routes without audit, as of the last Learn.
func (b *Tracker) unauditedAt(vip netip.Addr) []RouteIP {
	if b.learned == nil {
		return nil
	}
	return b.learned.unaudited[vip]
}

// NoteUnaudited appends a HolderEvent for each held VIP whose routes without audit have changed. The record says that this
// gateway holds the VIP at that time, so pass all earlier changes of holders to the tracker first.
func (b *Tracker) NoteUnaudited(out []Record, at time.Time) []Record {
	for vip, state := range b.vips {
		if now := b.unauditedAt(vip); state.held && !slices.Equal(now, state.unaudited) {
			state.unaudited = now
			out = append(out, b.holderRecord(vip, b.Gateway, at))
		}
	}
	return out
}

// UnauditedGaps returns the times in q's range in which a route that q may concern was not audited, sorted. A gap begins
// OpenFoundAfter early, because a younger connection has no record yet when the audit is turned off.
func (h *History) UnauditedGaps(q Question) []Gap {
	ownRecords := slices.DeleteFunc(h.holdersOf(q.VIP), func(r Record) bool { return r.Holder != r.Gateway })
	var gaps []Gap
	for i, r := range ownRecords {
		from, to := laterOf(q.From, r.Time.Add(-OpenFoundAfter)), q.To
		if i+1 < len(ownRecords) && ownRecords[i+1].VIP == r.VIP {
			to = earlierOf(to, ownRecords[i+1].Time)
		}
		if to.Before(from) {
			continue
		}
		if routes := describeUnaudited(&r, &q); routes != "" {
			gaps = append(gaps, Gap{From: from, To: to, VIP: r.VIP, Gateway: r.Gateway, Unaudited: routes})
		}
	}
	return mergeGaps(gaps)
}

// describeUnaudited names the routes without audit in a HolderEvent that q may concern. It returns "" if there is none.
func describeUnaudited(holder *Record, q *Question) string {
	var names []string
	for _, r := range holder.Unaudited {
		if isAnyOr(q.Route, r.Route) && isAnyOr(q.VIP, r.IP) {
			names = append(names, r.Route)
		}
	}
	switch names = slices.Compact(names); {
	case holder.TooManyUnaudited:
		return "too many routes to list"
	case len(names) == 0:
		return ""
	case len(names) == 1:
		return "route " + names[0]
	}
	return fmt.Sprintf("route %s and %d more", names[0], len(names)-1)
}
