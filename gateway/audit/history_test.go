package audit

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"
)

func minute(n int) time.Time { return began.Add(time.Duration(n) * time.Minute) }

// logOf reads a log of words such as 10=b (b holds the VIP), 20 (a connection ends), 30!cause and 40. (its checkpoint).
func logOf(h *History, log string) {
	gateway, words, _ := strings.Cut(log, ": ")
	var complete time.Time
	for word := range strings.FieldsSeq(words) {
		var n int
		var rest string
		_, _ = fmt.Sscanf(word, "%d%s", &n, &rest)
		r := Record{Time: minute(n), Event: EndEvent, Gateway: gateway, VIP: theVIP}
		switch {
		case rest == ".":
			complete = r.Time
			continue
		case rest == "!failed":
			r.Event, r.Cause = LostEvent, HolderFailed
		case strings.HasPrefix(rest, "!"):
			r.Event, r.Cause = LostEvent, rest[1:]
		case strings.HasPrefix(rest, "="):
			r.Event, r.Holder = HolderEvent, rest[1:]
		}
		h.Add(&r)
	}
	h.EndLog(gateway, Progress{Complete: complete})
}

func TestGaps(t *testing.T) {
	for name, c := range map[string]struct{ logs, want string }{
		"one holder":               {"a: 0=a 100.", ""},
		"a handover":               {"a: 0=a 50=b | b: 0=a 50=b 100.", ""},
		"a standby is not needed":  {"a: 0=a 100. | b: 0=a 40!disk", ""},
		"no log":                   {"", "10-90 nobody"},
		"the log begins late":      {"a: 30=a 100.", "10-30 nobody"},
		"the log ends early":       {"a: 0=a 60", "60-90 a"},
		"a holder is not read":     {"a: 0=a 40=b 60=a 100.", "40-60 b"},
		"a holder's log is pruned": {"a: 0=b 100. | b: 30=b 100.", "10-30 b"},
		"the disk was full":        {"a: 0=a 40 50!disk 100.", "37-50 a disk"},
		"a loss before the range":  {"a: 0=a 5!disk 100.", ""},
		"a loss ends after it":     {"a: 0=a 80 95!disk 100.", "77-90 a disk"},
		"the holder fails":         {"a: 0=a 50. | b: 0=a 50=b 50!failed 100.", "47-50 a " + HolderFailed},
		"a crash counts in a term": {"a: 0=a 49 70!crash 70=b | b: 50=b 100.", "46-50 a crash"},
		"the holder stops":         {"a: 0=a 40= 60=a 100.", "40-60 nobody"},
		"it stops after a heir":    {"a: 0=a 41= | b: 40=b 100.", ""},
		"it was on another node":   {"a: 0=a 30=b 70=a 100. | b: 30=b 40=a 50=b 70=a", "40-50 a"},
	} {
		var h History
		for log := range strings.SplitSeq(c.logs, " | ") {
			logOf(&h, log)
		}
		var got []string
		for _, g := range h.Gaps(netip.Addr{}, minute(10), minute(90)) {
			if !g.VIP.IsValid() {
				g.Gateway = "nobody"
			}
			got = append(got, strings.TrimSpace(fmt.Sprintf("%v-%v %s %s", g.From.Sub(began).Minutes(), g.To.Sub(began).Minutes(), g.Gateway, g.Cause)))
		}
		if strings.Join(got, ", ") != c.want {
			t.Errorf("%s: the gaps are %q, want %q", name, got, c.want)
		}
	}
}

func TestOneVIPsGapIsNotAnothers(t *testing.T) {
	var h History
	h.Add(&Record{Time: minute(0), Event: HolderEvent, Gateway: "a", VIP: partner, Holder: "b"})
	logOf(&h, "a: 0=a 100.")
	if own, all := h.Gaps(theVIP, minute(10), minute(90)), h.Gaps(netip.Addr{}, minute(10), minute(90)); len(own) != 0 || len(all) != 1 {
		t.Errorf("the VIP has the gaps %v, and all have %v", own, all)
	}
}
