package statuspage

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/election"
	"github.com/sallyport/sallyport/host/status"
)

func TestPausesAreCutOutOfTheHistory(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	periods := []election.Period{{Holder: "a", From: at(10), To: at(20)}, {From: at(20), To: at(21)}, {Holder: "b", From: at(21)}}
	for want, pauses := range map[string][]status.Pause{
		"10a 20 21b":             nil,
		"10a 15? 22b":            {{From: at(15), To: at(22)}},
		"10a 15? 20 21b":         {{From: at(15), To: at(20)}},
		"10a 11? 12a 13? 22b":    {{From: at(11), To: at(12)}, {From: at(13), To: at(22)}},
		"10a 20 21b 30? 40b":     {{From: at(1), To: at(2)}, {From: at(30), To: at(40)}},
		"5? 12a 20? 21b 30? 40b": {{From: at(5), To: at(12)}, {From: at(20), To: at(21)}, {From: at(30), To: at(40)}},
	} {
		var got []string
		all := history(periods, pauses)
		for i, s := range all {
			got = append(got, fmt.Sprint(s.From.Unix(), s.Holder, map[bool]string{true: "?"}[s.Unknown]))
			if i > 0 && !all[i-1].To.Equal(s.From) {
				t.Errorf("%s: a hole before %+v", want, s)
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
