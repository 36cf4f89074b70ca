package priority

import (
	"errors"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"
)

func TestOnlyLightStepsLeaveTheOrdinaryThread(t *testing.T) {
	defer inRealTime.Store(inRealTime.Load())
	for realTime, want := range map[bool][]bool{false: {false, false, true, true, false}, true: {true, true, true, true, true}} {
		inRealTime.Store(realTime)
		repeatLoad = workload{}
		var got []bool
		var err error
		synctest.Test(t, func(*testing.T) {
			Ordinary(func() {
				thread := unix.Gettid()
				err = Repeat(func() (int, error) {
					switch got = append(got, unix.Gettid() == thread); len(got) {
					case 2:
						return lightWork, nil
					case 4:
						time.Sleep(2 * heavyFor)
					case 5:
						return 0, io.EOF
					}
					return 0, nil
				})
			})
		})
		if !slices.Equal(got, want) || !errors.Is(err, io.EOF) {
			t.Errorf("real time %t: steps on the ordinary thread: %v, want %v; %v", realTime, got, want, err)
		}
	}
}
