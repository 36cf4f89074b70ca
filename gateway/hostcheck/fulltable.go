package hostcheck

import (
	"slices"
	"sync"

	"github.com/sallyport/sallyport/cluster"
)

// fullTable decides whether a nearly full conntrack table counts as a fault in the election, which makes the holder hand its
// VIPs over. It counts only after the kernel has dropped a packet for lack of room.
type fullTable struct {
	drops func() (uint32, error) // reads the kernel's count of packets that conntrack has dropped

	mu sync.Mutex
	// dropsWithRoom is the count of drops when the table last had room, or at the first reading.
	dropsWithRoom *uint32
}

// ignoreUnlessDropping clears the Harm (the fault for the election) of the problem about a full conntrack table, unless packets
// have been dropped since the table filled. A problem without a Harm is still reported, but moves no VIP.
func (f *fullTable) ignoreUnlessDropping(problems []cluster.Problem) []cluster.Problem {
	f.mu.Lock()
	defer f.mu.Unlock()
	// full is -1 while the table has room.
	full := slices.IndexFunc(problems, func(p cluster.Problem) bool { return p.Harm.Fault == cluster.Conntrack })
	drops, err := f.drops()
	if err == nil && (full < 0 || f.dropsWithRoom == nil) {
		f.dropsWithRoom = &drops
	}
	if full >= 0 && (err != nil || drops == *f.dropsWithRoom) {
		problems[full].Harm = cluster.Harm{}
	}
	return problems
}
