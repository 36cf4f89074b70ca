package server

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sallyport/sallyport/host/status"
)

var (
	descAuditLines = desc("audit_lines_total", "Audit log records written.")
	descAuditLost  = desc("audit_lost_total", "Audit log records lost, because a write failed or connections arrived faster than they could be written.", "cause")
	descAuditGaps  = desc("audit_gaps_total", "Times that the audit queue overflowed. The skipped connections were then read from conntrack.")
)

// collectAudit emits the Prometheus metrics of a gateway's audit log of connections. total emits one counter.
func collectAudit(a *status.Audit, total func(*prometheus.Desc, uint64, ...string)) {
	if a == nil {
		return
	}
	total(descAuditLines, a.Lines)
	total(descAuditLost, a.Unwritten, "disk")
	total(descAuditLost, a.Missing, "overload")
	total(descAuditGaps, a.Gaps)
}
