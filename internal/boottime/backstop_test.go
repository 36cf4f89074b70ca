package boottime

import (
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
)

func TestEachTimerOfAnAlarmRingsIt(t *testing.T) {
	rings := make(chan bool, 64)
	a, err := NewAlarm(func() { rings <- true })
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	for _, silent := range []int{a.polled, a.backstop} {
		a.Set(Now() + 20*time.Millisecond)
		arm(silent, Now()+time.Hour)
		await.From(t, rings)
	}
}
