//go:build linux

package apply

import "time"

// loss tracks how many packets the host's firewall (any rules but Sallyport's) drops, and since when. Each kind of packet, such
// as forwarded packets or received tunnel packets, has its own loss (see lossHooks). A loss is fed with periodic readings of two
// counters: dropped packets and passed packets. Its methods tell a broken firewall from intended drops: dropsAll for the status,
// and isOutage and isSteady for the EgressRoutes' conditions.
type loss struct {
	dropCount, ignoredDrops uint64    // the drop counter, and how many of its drops are too old to report
	firstDropAt, lastDropAt time.Time // when the first and the last reported drop were seen
	hasReading              bool      // the counters have been read at least once
	passCount               uint64    // the counter of packets that were not dropped
	lastPassAt              time.Time // when that counter last changed
	blockedSince            time.Time // the first drop at or after lastPassAt
	steadySince             time.Time // the first drop after a pause longer than steadyPause
	// Digests of the host's rules (nft.Digest): the latest, and the one under which the drops happened. 0 means unknown.
	rulesDigest, digestAtDrop uint64
}

// lossGrace is how long a firewall must drop everything before the status reports it. A firewall that drops only some
// packets may be enforcing a NetworkPolicy.
const lossGrace = 10 * time.Second

// persists reports whether the reported drops span lossGrace or more. A new pod's packets may be dropped until the CNI has
// installed that pod's rules, which takes less time.
func (l *loss) persists() bool {
	return l.dropCount != l.ignoredDrops && l.lastDropAt.Sub(l.firstDropAt) >= lossGrace
}

// dropsAll reports whether packets have been dropped for lossGrace, and none has passed in that time.
func (l *loss) dropsAll() bool { return l.persists() && l.lastDropAt.Sub(l.lastPassAt) > lossGrace }

// lossReportedFor is how long drops are reported after the last one.
const lossReportedFor = 5 * time.Minute

// record takes a new reading of the counters. They restart from zero when the table is recreated.
func (l *loss) record(dropCount, passCount uint64, now time.Time) {
	if !l.hasReading || passCount != l.passCount {
		l.passCount, l.lastPassAt = passCount, now
	}
	switch {
	// The first reading, or one after a restart of the counters, has drops of unknown age. Ignore them.
	case !l.hasReading || dropCount < l.dropCount:
		l.ignoredDrops, l.hasReading = dropCount, true
	// There are new drops.
	case dropCount > l.dropCount:
		// If they are the first to report, or the first since a packet passed, a new blockage begins.
		if l.dropCount == l.ignoredDrops || l.lastDropAt.Before(l.lastPassAt) {
			l.blockedSince = now
		}
		if now.Sub(l.lastDropAt) > steadyPause {
			l.steadySince = now
		}
		if l.lastDropAt = now; l.dropCount == l.ignoredDrops {
			l.firstDropAt = now
		}
	// No drop for a long time: stop reporting the old ones.
	case now.Sub(l.lastDropAt) > lossReportedFor:
		l.ignoredDrops = dropCount
	}
	l.dropCount = dropCount
	if dropCount == l.ignoredDrops {
		l.digestAtDrop = 0
	}
}

// outageGrace is how long a firewall must drop everything before the EgressRoutes' conditions report an outage.
const outageGrace = 3 * time.Second

// isOutage reports whether packets were dropped for outageGrace, and none has passed since.
func (l *loss) isOutage() bool { return l.blocked() && l.lastDropAt.Sub(l.blockedSince) >= outageGrace }

// Drops are steady if they continue for steadyFor without a gap longer than steadyPause. One denied connection cannot cause that:
// 7 s after its first SYN, the gaps between its retransmissions grow beyond steadyPause (net.ipv4.tcp_syn_linear_timeouts).
const (
	steadyPause = 2500 * time.Millisecond
	steadyFor   = 8500 * time.Millisecond
)

// isSteady reports whether the drops are steady, and no packet passes. It replaces isOutage for the kinds of packets that a
// firewall may deny on purpose, where one denied connection must not count as an outage.
func (l *loss) isSteady(now time.Time) bool {
	lasted := min(l.lastDropAt.Sub(l.steadySince), l.lastDropAt.Sub(l.blockedSince))
	return l.blocked() && now.Sub(l.lastDropAt) <= steadyPause && lasted >= steadyFor
}

// outageStaleAfter is how long after the last drop an outage may have been repaired unnoticed (see cluster.Outage.Stale).
// forgetIfRulesChanged misses a repair that only changes the elements of an nftables set, because the digest does not cover those.
const outageStaleAfter = 30 * time.Second

// blocked reports whether packets were dropped after the last one passed.
func (l *loss) blocked() bool {
	return l.dropCount != l.ignoredDrops && l.lastDropAt.After(l.lastPassAt)
}

// needsRulesDigest reports whether the caller should compute the rules' digest and call forgetIfRulesChanged. That needs reported
// drops, and one of three cases: the drops have no digest yet, no packet passes, or this reading had no new drop. So a firewall
// that keeps dropping only some packets costs no further digests.
func (l *loss) needsRulesDigest(now time.Time) bool {
	hasReportedDrops := l.dropCount != l.ignoredDrops
	mayHaveChanged := l.digestAtDrop == 0 || l.blocked() || !l.lastDropAt.Equal(now)
	return hasReportedDrops && mayHaveChanged
}

// forgetIfRulesChanged forgets the drops once they have ended and the rules have changed. The change counts as a repair, because
// a gateway that has given its VIPs away gets no packets that could prove one. rulesDigest is that of the host's rules after the
// reading at now.
func (l *loss) forgetIfRulesChanged(rulesDigest uint64, now time.Time) {
	switch justDropped := l.lastDropAt.Equal(now); {
	// Remember under which rules the drops happen. If this reading has both new drops and new rules, the drops may precede the
	// change, so digestAtDrop stays.
	case l.digestAtDrop == 0, justDropped && rulesDigest == l.rulesDigest:
		l.digestAtDrop = rulesDigest
	case !justDropped && rulesDigest != l.digestAtDrop:
		l.ignoredDrops = l.dropCount
		l.digestAtDrop = 0
	}
	l.rulesDigest = rulesDigest
}
