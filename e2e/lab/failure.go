package lab

import (
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/witness"
	"github.com/sallyport/sallyport/election"
)

// ReportFailure adds the programs' logs to a failed test, and tells the test runner whether a stall can excuse the
// failure. No stall does if the partner has refused a packet, even if the test ended before its own check for leaks.
func (l *Lab) ReportFailure(t testing.TB) {
	t.Helper()
	t.Log(l.LogTails(30))
	witness.FailsAfter(t, l.LeaseEndingStall())
	if refused, err := l.Partner.Refused(); err != nil || len(refused) > 0 {
		t.Logf("no retry, because the partner refused %+v (error: %v)", refused, err)
		witness.Final(t, "wrong source")
	}
}

// LeaseEndingStall returns the shortest stall that can end the lease of a healthy holder in this lab.
func (l *Lab) LeaseEndingStall() time.Duration {
	timing := l.timing()
	return timing.Span() - timing.Heartbeat
}

// timing returns the timing that the lab's options give to its gateways.
func (l *Lab) timing() election.Timing {
	timing := election.Profiles["default"]
	args := l.Options.GatewayArgs
	for i := 1; i < len(args); i++ {
		if args[i-1] == "--timing" {
			timing = election.Profiles[args[i]]
		}
	}
	return timing
}
