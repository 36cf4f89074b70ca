package partners

import (
	"fmt"
	"net/netip"
	"time"

	"github.com/sallyport/sallyport/cluster"
)

// The holder tells its standbys which partners fail, in a message of limited size. If some do not fit, the standbys must report
// that their list of failing partners is cut. So must all gateways after the VIP has moved, because the new holder has to find
// the other failures again.

// foundAgainWithin is how long a new holder needs to find the failures that it was not told.
const foundAgainWithin = failsAfter + doubtAfter

// cutList says how many failures a holder has left out of its message, and when that was last seen.
type cutList struct {
	holder  string
	lacking int
	at      time.Time
	moved   bool // the VIP has left that holder since
}

// cutLists has the last cut list of each VIP.
type cutLists map[netip.Addr]cutList

// update takes what the VIP's holder lacks now. holder is "" if none is known.
func (all cutLists) update(vip netip.Addr, holder string, lacking int, now time.Time) {
	last := all[vip]
	fitsAgain := last.holder == holder
	successorHasFoundAll := now.Sub(last.at) > foundAgainWithin
	switch {
	case lacking > 0:
		all[vip] = cutList{holder: holder, lacking: lacking, at: now}
	case fitsAgain || successorHasFoundAll:
		delete(all, vip)
	default:
		last.moved = true
		all[vip] = last
	}
}

// problems returns those of the gateway. The gateway has the whole list of the VIPs that it holds.
func (all cutLists) problems(gateway cluster.Object, held map[netip.Addr]bool) (problems []cluster.Problem) {
	for vip, c := range all {
		advice := "read the status of " + c.holder
		if c.moved {
			advice = "the new holder needs half a minute to find them again"
		} else if held[vip] {
			continue
		}
		problems = append(problems, cluster.PartnerListCut.On(gateway, fmt.Sprintf(
			"its list of failing partners is cut, and lacks %d of those that %s has found: %s", c.lacking, c.holder, advice)))
	}
	return cluster.SortProblems(problems)
}
