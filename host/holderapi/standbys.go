package holderapi

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/internal/reconcile"
)

// A holder resolves its routes' FQDN destinations into a DNS cache, which agents and standby gateways poll. Agents get a version
// of the cache only after the standby gateways have it. Otherwise a pod could be given an address to which the next holder would
// drop its packets. A standby acknowledges a version by polling for the next one.

const (
	// standbyHeader is the HTTP header in which a standby's poll has its name in the election.
	standbyHeader = "Sallyport-Standby"
	// standbyTimeout limits how long an agent's poll waits for the standbys. The agent may be delaying a pod's DNS response
	// meanwhile, so this is well below the limit of that delay (holdTimeout in agent/fqdn/inspector).
	standbyTimeout = time.Second
	// standbyRecheck is how often a wait reads the list of standbys again, so that it ends soon after a standby has left.
	standbyRecheck = 50 * time.Millisecond
)

// standbyVersions tracks which version of one VIP's cache each standby has.
type standbyVersions struct {
	standbys func() []string
	newAck   reconcile.Signal // signalled when a standby acknowledges a version

	waiter          sync.Mutex // held by the one request that waits for the standbys; the others queue behind it
	releasedVersion uint64     // the highest version that agents may get

	mu            sync.Mutex
	ackedVersion  map[string]uint64 // by standby: the last version that it has acknowledged
	missedVersion map[string]uint64 // by standby: the last version that it did not acknowledge in time
}

func (s *Server) standbyVersionsOf(vip netip.Addr) *standbyVersions {
	c, known := s.standbyVersions.Load(vip)
	if !known {
		c, _ = s.standbyVersions.LoadOrStore(vip, &standbyVersions{
			standbys: s.Standbys, newAck: reconcile.NewSignal(),
			ackedVersion: map[string]uint64{}, missedVersion: map[string]uint64{},
		})
	}
	return c.(*standbyVersions)
}

// acknowledge records that the named standby has the version.
func (c *standbyVersions) acknowledge(standby string, version uint64) {
	present := slices.Contains(c.standbys(), standby)
	c.mu.Lock()
	defer c.mu.Unlock()
	if _, known := c.ackedVersion[standby]; !known && !present { // ignore unknown names, because a client can send any
		return
	}
	c.ackedVersion[standby] = version
	c.newAck.Kick()
}

// await returns when the standbys have the version, or after standbyTimeout.
func (c *standbyVersions) await(version uint64) {
	deadline := time.Now().Add(standbyTimeout)
	c.waiter.Lock()
	defer c.waiter.Unlock()
	for version > c.releasedVersion && c.shouldKeepWaiting(version, deadline) {
		select {
		case <-c.newAck:
		case <-time.After(standbyRecheck):
		}
	}
	c.releasedVersion = max(c.releasedVersion, version)
}

// shouldKeepWaiting reports whether a standby has yet to acknowledge the version. After the deadline it returns false, and
// records each such standby in missedVersion.
//
// Nobody waits for that standby again until it has caught up. If it has missed version 7, versions 8 and 9 are released without
// it, unless it acknowledges 7 or a later one first.
func (c *standbyVersions) shouldKeepWaiting(version uint64, deadline time.Time) bool {
	standbys := c.standbys()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, name := range standbys {
		if ackedVersion := c.ackedVersion[name]; ackedVersion < version && ackedVersion >= c.missedVersion[name] {
			if time.Now().Before(deadline) {
				return true
			}
			c.missedVersion[name] = version
		}
	}
	return false
}
