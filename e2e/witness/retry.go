package witness

import (
	"testing"
	"time"
)

// These attributes of a test (testing.T.Attr) tell the test runner whether it may retry the test.
const (
	StallAttr    = "fails-after-stall"
	FinalAttr    = "no-retry"
	RepeatedAttr = "repeated"
)

// FailsAfter declares that a stall of this length can fail the test although the product is right. A test that does not
// declare one is never retried.
func FailsAfter(t testing.TB, stall time.Duration) { t.Attr(StallAttr, stall.String()) }

// Final declares that the test saw a fault that no stall excuses, such as a leak.
func Final(t testing.TB, fault string) { t.Attr(FinalAttr, fault) }

// Repeated declares that the test repeats one of its steps after a stall, so that the runner counts the retry.
func Repeated(t testing.TB, step string) { t.Attr(RepeatedAttr, step) }

// Terms are what a test and its subtests have declared about retries.
type Terms struct {
	stall time.Duration // the shortest stall that can fail the test; 0 if none can
	final bool
}

// Note records an attribute of the test.
func (t *Terms) Note(key, value string) {
	switch key {
	case FinalAttr:
		t.final = true
	case StallAttr:
		if stall, err := time.ParseDuration(value); err == nil && (t.stall == 0 || stall < t.stall) {
			t.stall = stall
		}
	}
}

// AllowRetry reports whether a stall of this length could explain the test's failure.
func (t Terms) AllowRetry(stall time.Duration) bool {
	return !t.final && t.stall > 0 && stall >= t.stall
}
