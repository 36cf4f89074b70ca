package main

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/sallyport/sallyport/gateway/audit"
)

// auditFilterFlags holds the flags that filter the audit search.
type auditFilterFlags struct {
	at, from, to, route, pod, vip, partner, protocol string
	port                                             uint16
	within                                           time.Duration
}

func (a *auditFilterFlags) register(f *pflag.FlagSet) {
	f.StringVar(&a.from, "from", "", "start of the range, in UTC: 2026-11-21, 2026-11-21T14:03:07Z, 14:03:07 for today, or 24h for that long ago")
	f.StringVar(&a.to, "to", "", "end of the range, written as --from; default: now")
	f.StringVar(&a.at, "at", "", "time of the connection: 2026-11-21T14:03:07Z, or 14:03:07 for today in UTC")
	f.DurationVar(&a.within, "within", time.Second, "tolerance of --at for the partner's clock")
	f.StringVar(&a.route, "route", "", "name of the EgressRoute; default: any")
	f.StringVar(&a.pod, "pod", "", "NAMESPACE/NAME, or NAMESPACE/ for all pods of a namespace; default: any")
	f.Uint16Var(&a.port, "port", 0, "source port that the partner saw, or the echo ID for ICMP; default: any")
	f.StringVar(&a.vip, "vip", "", "source address that the partner saw; default: any VIP")
	f.StringVar(&a.partner, "partner", "", "the partner's address, or address:port; default: any")
	f.StringVar(&a.protocol, "protocol", "", "tcp, udp, sctp or icmp; default: any")
}

// parse validates the flags, and returns them as the filter of a search.
func (a *auditFilterFlags) parse(now time.Time) (audit.Question, error) {
	q := audit.Question{Route: a.route, Port: a.port}
	var err error
	q.From, q.To, err = a.parseRange(now)
	errs := []error{err}
	if a.pod != "" {
		var found bool
		if q.Namespace, q.Pod, found = strings.Cut(a.pod, "/"); !found || q.Namespace == "" || strings.Contains(q.Pod, "/") {
			errs = append(errs, fmt.Errorf("--pod %s: give NAMESPACE/NAME, or NAMESPACE/ for all pods of a namespace", a.pod))
		}
	}
	if a.vip != "" {
		if q.VIP, err = netip.ParseAddr(a.vip); err != nil {
			errs = append(errs, fmt.Errorf("--vip %s: give an address such as 192.0.2.10", a.vip))
		}
	}
	if a.partner != "" {
		if q.Partner, err = parsePartner(a.partner); err != nil {
			errs = append(errs, fmt.Errorf("--partner %s: give an address such as 198.51.100.7, or with its port 198.51.100.7:50001", a.partner))
		}
	}
	if a.protocol != "" {
		number, ok := audit.Protocol(a.protocol)
		if !ok {
			errs = append(errs, fmt.Errorf("--protocol %s: choose tcp, udp, sctp or icmp", a.protocol))
		}
		q.Protocol = audit.ProtocolName(number)
	}
	return q, errors.Join(errs...)
}

func (a *auditFilterFlags) parseRange(now time.Time) (from, to time.Time, err error) {
	switch {
	case a.within < 0:
		err = fmt.Errorf("--within %v: give zero or more", a.within)
	case a.at != "" && a.from+a.to != "":
		err = errors.New("--at and --from or --to are both given: give a time or a range")
	case a.at != "":
		from, err = parseTime("--at", a.at, now)
		from, to = from.Add(-a.within), from.Add(a.within)
	case a.from == "":
		err = errors.New("--from or --at is missing: give a time such as 2026-11-21T14:03:07Z, or --from 24h for the last day")
	default:
		var toErr error
		from, err = parseTime("--from", a.from, now)
		to, toErr = parseTime("--to", cmp.Or(a.to, "0s"), now)
		if err = errors.Join(err, toErr); err == nil && to.Before(from) {
			err = fmt.Errorf("--from %s is after --to %s: give an earlier time, in UTC", a.from, cmp.Or(a.to, "(now)"))
		}
	}
	return from, to, err
}

// auditArgs turns a filter back into flags, for running the search on another host. It sets every flag, also the empty ones,
// because an environment variable on that host would otherwise supply the value.
func auditArgs(q audit.Question) []string {
	var vip, partner, pod string
	if q.VIP.IsValid() {
		vip = q.VIP.String()
	}
	if q.Partner.IsValid() {
		partner = q.Partner.String()
	}
	if q.Namespace != "" {
		pod = q.Namespace + "/" + q.Pod
	}
	return []string{
		"--at=", "--from=" + q.From.Format(time.RFC3339Nano), "--to=" + q.To.Format(time.RFC3339Nano), "--route=" + q.Route, "--pod=" + pod,
		"--port=" + strconv.Itoa(int(q.Port)), "--vip=" + vip, "--partner=" + partner, "--protocol=" + q.Protocol,
	}
}

// parsePartner reads an address, which may have a port.
func parsePartner(text string) (netip.AddrPort, error) {
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.AddrPortFrom(addr, 0), nil
	}
	return netip.ParseAddrPort(text)
}

// parseTime parses the time of a flag, in UTC. A time without a date is today's, and a duration is that long ago.
func parseTime(flag, text string, now time.Time) (time.Time, error) {
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02T15:04:05", time.DateTime, time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil {
			return t.UTC(), nil
		}
	}
	if t, err := time.Parse(time.TimeOnly, text); err == nil {
		// Add t's time of day to today's midnight.
		return now.UTC().Truncate(24 * time.Hour).Add(t.Sub(t.Truncate(24 * time.Hour))), nil
	}
	if ago, err := time.ParseDuration(text); err == nil && ago >= 0 {
		return now.UTC().Add(-ago), nil
	}
	return time.Time{}, fmt.Errorf("%s %s: give a time in UTC, such as 2026-11-21, 2026-11-21T14:03:07Z or 14:03:07 of today, or 24h for that long ago", flag, text)
}
