//go:build linux

package apply

import "time"

// loss tracks how many packets of one kind the host's firewall (any rules but Sallyport's) drops, and since when. It is fed with
// periodic readings of two counters: dropped packets and passed packets. Its methods tell a broken firewall from intended drops:
// dropsAll for the status, and isOutage and isSteady for the EgressRoutes' conditions.
type loss struct {
	total, baseline uint64    // the drop counter, and how many of its drops are too old to report
	first, last     time.Time // when the first and the last reported drop were seen
	known           bool      // the counters have been read at least once
	passed          uint64    // the counter of packets that were not dropped
	lastPassed      time.Time // when that counter last changed
	blockedSince    time.Time // the first drop at or after lastPassAt
	steadySince     time.Time // the first drop after a pause longer than steadyPause
	// Digests of the host's rules (nft.Digest): the latest, and the one under which the drops happened. 0 means unknown.
	rules, rulesAtDrop uint64
}

// lossGrace is how long a firewall must drop everything before the status reports it. A firewall that drops only some
// packets may be enforcing a NetworkPolicy.
const lossGrace = 10 * time.Second

// persists reports whether the reported drops span lossGrace or more. A new pod's packets may be dropped until the CNI has
// installed that pod's rules, which takes less time.
func (l *loss) persists() bool { return l.total != l.baseline && l.last.Sub(l.first) >= lossGrace }

// dropsAll reports whether packets have been dropped for lossGrace, and none has passed in that time.
func (l *loss) dropsAll() bool { return l.persists() && l.last.Sub(l.lastPassed) > lossGrace }

// lossReportedFor is how long drops are reported after the last one.
const lossReportedFor = 5 * time.Minute

// record takes a new reading of the counters. They restart from zero when the table is recreated.
func (l *loss) record(total, passed uint64, now time.Time) {
	if !l.known || passed != l.passed {
		l.passed, l.lastPassed = passed, now
	}
	switch {
	// The first reading, or one after a restart of the counters, has drops of unknown age. Ignore them.
	case !l.known || total < l.total:
		l.baseline, l.known = total, true
	// There are new drops.
	case total > l.total:
		// If they are the first to report, or the first since a packet passed, a new blockage begins.
		if l.total == l.baseline || l.last.Before(l.lastPassed) {
			l.blockedSince = now
		}
		if now.Sub(l.last) > steadyPause {
			l.steadySince = now
		}
		if l.last = now; l.total == l.baseline {
			l.first = now
		}
	// No drop for a long time: stop reporting the old ones.
	case now.Sub(l.last) > lossReportedFor:
		l.baseline = total
	}
	l.total = total
	if total == l.baseline {
		l.rulesAtDrop = 0
	}
}

// outageGrace is how long a firewall must drop everything before the EgressRoutes' conditions report an outage.
const outageGrace = 3 * time.Second

// isOutage reports whether packets were dropped for outageGrace, and none has passed since.
func (l *loss) isOutage() bool { return l.blocked() && l.last.Sub(l.blockedSince) >= outageGrace }

// Drops are steady if they continue for steadyFor without a gap longer than steadyPause. One denied connection cannot cause that:
// 7 s after its first SYN, the gaps between its retransmissions grow beyond steadyPause (net.ipv4.tcp_syn_linear_timeouts).
const (
	steadyPause = 2500 * time.Millisecond
	steadyFor   = 8500 * time.Millisecond
)

// isSteady reports whether the drops are steady, and no packet passes. It replaces isOutage for the kinds of packets that a
// firewall may deny on purpose, where one denied connection must not count as an outage.
func (l *loss) steady(now time.Time) bool {
	return l.blocked() && now.Sub(l.last) <= steadyPause && min(l.last.Sub(l.steadySince), l.last.Sub(l.blockedSince)) >= steadyFor
}

// outageStaleAfter is how long after the last drop an outage counts as stale. A timeout is needed because forgetIfRulesChanged
// misses a repair that only changes the elements of an nftables set: the digest does not cover those.
const outageStaleAfter = 30 * time.Second

// blocked reports whether packets were dropped after the last one passed.
func (l *loss) blocked() bool { return l.total != l.baseline && l.last.After(l.lastPassed) }

// needsRulesDigest reports whether the caller should compute the rules' digest and call forgetIfRulesChanged. That needs reported
// drops, and one of three cases: the drops have no digest yet, no packet passes, or this reading had no new drop. So a firewall
// that keeps dropping only some packets costs no further digests.
func (l *loss) needsRulesDigest(now time.Time) bool {
	return l.total != l.baseline && (l.rulesAtDrop == 0 || l.blocked() || !l.last.Equal(now))
}

// forgetIfRulesChanged forgets the drops once they have ended and the rules have changed. The change counts as a repair, because
// a gateway that has given its VIPs away gets no packets that could prove one. rulesDigest is that of the host's rules after the
// reading at now.
func (l *loss) forgetIfRulesChanged(rules uint64, now time.Time) {
	switch dropped := l.last.Equal(now); {
	// Remember under which rules the drops happen. If this reading has both new drops and new rules, the drops may precede the
	// change, so digestAtDrop stays.
	case l.rulesAtDrop == 0, dropped && rules == l.rules:
		l.rulesAtDrop = rules
	case !dropped && rules != l.rulesAtDrop:
		l.baseline = l.total
		l.rulesAtDrop = 0
	}
	l.rules = rules
}
