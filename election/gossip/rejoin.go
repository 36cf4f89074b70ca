package gossip

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/sallyport/sallyport/cluster"
)

const (
	resolveEvery = 10 * time.Second
	minRejoinGap = 250 * time.Millisecond // limits how often g.rejoinNow can start a round
)

// rejoin looks for missing peers until ctx ends. memberlist does not search for members that it has declared dead, so
// the halves of a partition would stay apart.
func (g *Gossip) rejoin(ctx context.Context, list *memberlist.Memberlist, tasks *sync.WaitGroup) {
	logged := map[cluster.Problem]bool{}
	var resolved time.Time
	timer := time.NewTimer(0)
	defer timer.Stop()
	var last time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		case <-g.rejoinNow: // a peer that counts as dead has sent a message, or SetPeers was called
			if time.Since(last) < minRejoinGap {
				continue // the peer's next message wakes this loop again
			}
		}
		now := time.Now()
		last = now
		if now.Sub(resolved) >= resolveEvery {
			resolved = now
			tasks.Go(func() { g.resolve(ctx) })
		}
		for _, addr := range g.peersToJoin(now) {
			tasks.Go(func() { g.join(list, addr) })
		}
		// Broadcast this member's name and address, for two cases:
		//   - It has restarted on another address. The others have refused its join while the old address still counted as alive,
		//     and they do not know the new one.
		//   - An older member has the same name. That member answers, and this one then stays silent (see muted).
		_ = g.broadcast(presence, nil)
		g.logProblems(logged)
		pause := g.cfg.RejoinEvery
		timer.Reset(pause + rand.N(pause))
	}
}

// peersToJoin returns the peers to join now, and marks them as joining. It first drops expired peers, names and ping results.
func (g *Gossip) peersToJoin(now time.Time) []netip.AddrPort {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.addressBook.forget(now)
	g.names.forget(now)
	g.pings.forget(now)
	var addrs []netip.AddrPort
	for _, p := range g.addressBook.sorted() {
		if !p.alive() && !p.joining {
			p.joining = true
			addrs = append(addrs, p.addr)
		}
	}
	return addrs
}

// join exchanges memberlist's state with one address.
//
// If two members have declared each other dead, that takes more than one exchange. The first only makes each refute its death
// with a new incarnation number, and the next carries that number to the other. memberlist's own gossip would carry it too, but
// stops sending to a dead member after GossipToTheDead.
func (g *Gossip) join(list *memberlist.Memberlist, addr netip.AddrPort) {
	var err error
	// Repeat the exchange until the peer counts as alive.
	for range 3 {
		if _, err = list.Join([]string{addr.String()}); err != nil || g.isAlive(addr) {
			break
		}
	}
	if err != nil && strings.Contains(err.Error(), wrongKeyText) {
		g.counts.undecryptable.Add(1)
		g.noteWrongKey(addr)
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if p := g.addressBook.peers[addr]; p != nil {
		p.joining = false
		p.joinFailure = joinCause(err)
	}
}

func (g *Gossip) isAlive(addr netip.AddrPort) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.addressBook.isAlive(addr)
}

// joinCause returns why a join failed, without the ports and durations that make every error text different. It has to
// match texts, because memberlist does not wrap the cause.
func joinCause(err error) string {
	if err == nil {
		return ""
	}
	text := err.Error()
	switch {
	case strings.Contains(text, "connection refused"):
		return "the host refuses the connection; start its gateway, or correct the address"
	case strings.Contains(text, "timeout"), strings.Contains(text, "deadline"):
		return "no answer; the host is down, the address is wrong, or a firewall is in between (TCP and UDP must pass)"
	case strings.Contains(text, "no route to host"):
		return "no route to the host, or it is down"
	case strings.Contains(text, "network is unreachable"), strings.Contains(text, "network is down"):
		return "this host has no working route there"
	case strings.Contains(text, "not permitted"):
		return "this host's own firewall blocks it"
	default:
		return "the connection was closed; the peer may not be a gateway, or may have another version or key"
	}
}

// resolve looks up the Join host names.
func (g *Gossip) resolve(ctx context.Context) {
	for _, j := range g.cfg.Join {
		if _, ok := literal(j, g.cfg.Bind.Port()); ok {
			continue
		}
		host, port, err := splitJoin(j, g.cfg.Bind.Port())
		if err != nil {
			continue // Validate has refused it
		}
		lookup, cancel := context.WithTimeout(ctx, 2*time.Second)
		ips, err := net.DefaultResolver.LookupNetIP(lookup, "ip", host)
		cancel()
		if ctx.Err() != nil {
			return
		}
		g.noteResolved(host, port, ips, err)
	}
}

func (g *Gossip) noteResolved(host string, port uint16, ips []netip.Addr, err error) {
	now := time.Now()
	g.mu.Lock()
	defer g.mu.Unlock()
	key := "Join address " + host
	if err != nil {
		// The earlier addresses stay: it may be the name service that is down.
		cause := err.Error()
		if dns, is := errors.AsType[*net.DNSError](err); is {
			cause = dns.Err
		}
		g.unresolved[host] = cluster.JoinUnresolved.On(cluster.Object{Name: key},
			fmt.Sprintf("host name %s cannot be resolved (%s): correct it, or give addresses", host, cause))
		return
	}
	delete(g.unresolved, host)
	addrs := make([]netip.AddrPort, len(ips))
	for i, ip := range ips {
		addrs[i] = unmap(netip.AddrPortFrom(ip, port))
	}
	g.addressBook.resolved(host, addrs, now)
}

// peersHost is the pseudo host name under which the address book keeps the addresses of SetPeers.
const peersHost = "(peers)"

// SetPeers replaces the members to find besides those of Join, each at Bind's port. The list may contain this member
// itself. SetPeers may be called before Run.
func (g *Gossip) SetPeers(addrs []netip.Addr) {
	g.noteResolved(peersHost, g.cfg.Bind.Port(), addrs, nil)
	g.rejoinNow.Kick()
}

// logProblems logs the problems that have begun or ended. logged has those that it has logged as begun, and logProblems updates
// it.
func (g *Gossip) logProblems(logged map[cluster.Problem]bool) {
	now := map[cluster.Problem]bool{}
	for _, p := range g.Problems() {
		now[p] = true
		if !logged[p] {
			logged[p] = true
			g.log.Warn("gossip problem", "object", p.Object, "reason", string(p.Reason), "message", p.Message)
		}
	}
	for p := range logged {
		if !now[p] {
			delete(logged, p)
			g.log.Info("gossip problem ended", "object", p.Object, "reason", string(p.Reason))
		}
	}
}
