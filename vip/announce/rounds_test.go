package announce

import (
	"net/netip"
	"testing"
	"testing/synctest"
	"time"
)

func TestABlockIsAnnouncedAtItsPaceAlsoAfterAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var sent []time.Time
		paced(t.Context(), time.Millisecond, make([]netip.Addr, 1000), func(netip.Addr) {
			if sent = append(sent, time.Now()); len(sent) == 100 {
				time.Sleep(time.Second)
			}
		})
		for i := range len(sent) - 100 {
			if took := sent[i+100].Sub(sent[i]); took < 100*time.Millisecond-catchUp {
				t.Fatalf("100 announcements within %v", took)
			}
		}
		if took := sent[999].Sub(sent[0]); took > 2*time.Second {
			t.Errorf("the round took %v", took)
		}
	})
}
