package keepalive

import (
	"net/netip"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/datapath/steer/nodeprobe"
	"github.com/sallyport/sallyport/internal/atomicfile"
)

// After a failover, the agent makes its pods send an ACK on their connections, so that the new holder learns them. The holder
// announces the failover by a ping (the notice), which may come while no agent runs. Conntrack remembers a ping for 30 seconds by
// default, so the next agent can find it there. Each agent touches a file (aliveFile) while it runs. Its modification time tells
// the next agent how long the gap was. After a gap of more than 30 seconds, conntrack may have forgotten a notice.

// aliveEvery is how often an agent touches aliveFile, so that its time is recent after a crash too.
const aliveEvery = 10 * time.Second

// If a gateway dies on this host, its VIP may stay on an interface here: it is "stale". staleVIPRemovedWithin is how long a new
// agent takes to remove it. Until then, the pods' ACKs would be delivered to that local address and be lost.
const staleVIPRemovedWithin = 500 * time.Millisecond

// FoundStaleVIP records that the agent has removed the stale VIP address addr from this host. The new holder sends its notice
// from addr, and the kernel drops a packet whose source is a local address. So when Run starts, it assumes that a notice from
// addr was lost.
func (p *Prompter) FoundStaleVIP(addr netip.Addr) { p.staleVIPAddrs.Store(addr, true) }

func (p *Prompter) aliveFile() string { return filepath.Join(p.StateDir, "agent-alive.json") }

// markAlive records that an agent has handled all notices until now.
func (p *Prompter) markAlive() {
	err := os.Chtimes(p.aliveFile(), time.Time{}, time.Now())
	// atomicfile counts a file as failed until a later write succeeds, and Chtimes is no write.
	if err != nil || atomicfile.Failed(p.aliveFile()) {
		err = atomicfile.WriteUnsynced(p.aliveFile(), 0o600, []byte("{}\n"))
	}
	if err != nil { // the status reports it
		p.Log.Debug("cannot record that the agent runs", "error", err)
	}
}

// missedNotices returns the sources of the notices that may have come while no agent ran. The zero address stands for all VIPs.
// If aliveFile is missing, all notices that conntrack still has count.
func (p *Prompter) missedNotices() ([]netip.Addr, error) {
	timeouts, err := conntrack.ReadTimeouts()
	if err != nil {
		return nil, err
	}
	// remembered is how long conntrack keeps a ping, and gap is how long no agent has run.
	remembered := timeouts.Normal(conntrack.Entry{Original: conntrack.Tuple{Protocol: unix.IPPROTO_ICMP}})
	gap := remembered
	if alive, err := os.Stat(p.aliveFile()); err == nil {
		// Add two margins. An agent waits up to promptPause before it acts on a notice, and the last agent may have stopped
		// during that wait. One second more is needed because the kernel rounds timeouts down.
		gap = time.Since(alive.ModTime()).Abs() + promptPause + time.Second
	}
	if gap > remembered {
		return []netip.Addr{{}}, nil // conntrack may have forgotten a notice
	}
	notices, err := conntrack.Dump(conntrack.Mark{}, func(e *conntrack.Entry) bool {
		// The full timeout minus the time left is the ping's age.
		return e.Original.ICMPID == nodeprobe.NoticeID && remembered-e.Timeout <= gap
	})
	sources := make([]netip.Addr, len(notices))
	for i, e := range notices {
		sources[i] = e.Original.Src
	}
	return sources, err
}
