package boottime_test

import (
	"os"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/internal/boottime"
)

func TestAnAlarmRingsNotBeforeItsInstant(t *testing.T) {
	for _, in := range []time.Duration{20 * time.Millisecond, time.Millisecond, 0, -time.Hour} {
		rings := make(chan bool, 64)
		a, err := boottime.NewAlarm(func() { rings <- true }) // a used alarm's second timer may still ring for the previous instant
		if err != nil {
			t.Fatal(err)
		}
		defer a.Close()
		at := boottime.Now() + in
		a.Set(boottime.Now() + time.Hour) // and then sooner
		a.Set(at)
		await.From(t, rings)
		if now := boottime.Now(); now < at {
			t.Errorf("set %v ahead it rings %v too early", in, at-now)
		}
	}
}

func TestAnAlarmRingsAgainForEachInstant(t *testing.T) {
	rings := make(chan bool, 64)
	a, err := boottime.NewAlarm(func() { rings <- true })
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	for range 5 {
		at := boottime.Now() + 5*time.Millisecond
		a.Set(at)
		for boottime.Now() < at { // an early ring is left over from the previous instant
			await.From(t, rings)
		}
	}
}

func TestAClosedAlarmLeavesNothing(t *testing.T) {
	open := func() int {
		t.Helper()
		all, err := os.ReadDir("/proc/self/fd")
		if err != nil {
			t.Fatal(err)
		}
		return len(all)
	}
	before := open()
	for range 16 {
		rings := make(chan bool, 64)
		a, err := boottime.NewAlarm(func() { rings <- true })
		if err != nil {
			t.Fatal(err)
		}
		a.Set(boottime.Now() + time.Hour)
		a.Close()
	}
	if after := open(); after != before {
		t.Errorf("%d descriptors are open, there were %d", after, before)
	}
}
