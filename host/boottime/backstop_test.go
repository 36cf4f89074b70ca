package boottime

import (
	"testing"
	"time"
)

func TestEachTimerOfAnAlarmRingsIt(t *testing.T) {
	a, err := NewAlarm()
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	for _, silent := range []int{a.polled, a.backstop} {
		a.Set(Now() + 20*time.Millisecond)
		arm(silent, Now()+time.Hour)
		<-a.C
	}
}
