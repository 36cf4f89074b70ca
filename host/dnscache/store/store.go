// Package store keeps an agent's or gateway's caches of the addresses of FQDN destinations, one for each VIP. An address is
// "applied" once it has been written to nftables. Only then does the Store publish it to its readers, and save it in a file, so
// that it survives a restart.
package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/savedview"
	"github.com/sallyport/sallyport/host/dnscache"
	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/safefile"
)

// forgetEvery is how often expired addresses and names are dropped.
const forgetEvery = time.Minute

// format is the version of the file's format. Raise it when the meaning of a field changes.
const format = 1

// stored is the content of the file.
type stored struct {
	Format      int                            `json:"format"`
	VIPs        map[netip.Addr]*dnscache.Cache `json:"vips"`
	Transitions dnscache.Transitions           `json:"transitions,omitempty"`
	Retired     dnscache.Retired               `json:"retired,omitempty"`
	Evicted     dnscache.Evicted               `json:"evicted,omitempty"`
	Awaited     []string                       `json:"awaited,omitempty"`
	Own         map[string]ownResult           `json:"own,omitempty"`
}

// Config of a Store.
type Config struct {
	File string // where the caches are kept over a restart
	// OnGateway is true on a gateway. A gateway keeps an address longer than the nodes do, so that it still allows every
	// address that a node sends to it.
	OnGateway bool
	// Changed is called when the addresses need to be applied to the kernel.
	Changed func()
	// Routes are the routes that the previous process saved. The first SetRoutes compares with them, because a route may have
	// been edited while the process was down.
	Routes []cluster.Route
	Log    *slog.Logger
}

// Store keeps a DNS cache for each VIP. A change passes three stages: it is recorded in caches, BeginApply copies it to
// applying, and Applied publishes it as appliedCaches once the caller has written it to nftables.
type Store struct {
	Config

	mu       sync.Mutex
	caches   map[netip.Addr]*dnscache.Cache
	hosts    map[netip.Addr][]string     // by VIP: the hostnames and wildcards of its routes, sorted
	standIns map[netip.Addr][]netip.Addr // by VIP: the other VIPs of its routes; see StandIns
	// retired keeps the entries of hostnames that no route has any more, in case such a route returns.
	retired dnscache.Retired
	// holderCaches has the cache last received from each VIP's holder. It may have names that no route here has yet.
	holderCaches       map[netip.Addr]dnscache.Cache
	applying           map[netip.Addr]dnscache.Cache // what BeginApply returned last
	appliedCaches      map[netip.Addr]dnscache.Cache // the caches as they are applied in nftables
	version            uint64                        // of appliedCaches, and their ETag; starts at the current time
	appliedChanged     chan struct{}                 // closed when appliedCaches changes
	hostsChanged       chan struct{}                 // closed when hosts changes
	silent             map[netip.Addr]silence        // the VIPs whose holder does not answer polls for its cache
	hostsByCNAMETarget map[string][]string           // by CNAME target: the applied hostnames that lead to it

	// Only an agent uses the next four fields. They describe the addresses that its rules lack, and to which a connection would bypass
	// the VIP. The agent blocks such connections (cluster.MissingAddrs).
	evicted                       dnscache.Evicted // the addresses that a full cache has dropped early
	awaited                       map[string]bool  // the hostnames of fail-closed routes that have no lookup result yet
	applyingAwaited, savedAwaited []string         // awaited as of the last BeginApply, and as last saved

	// own has the results of an agent's own lookups, by hostname (see unsent.go). savedOwn are those in the file.
	own, savedOwn map[string]ownResult

	// If an edit replaces a route's CIDR with a hostname, pods may still use addresses that they resolved earlier. So the CIDR
	// stays in effect for a while: a "transition". savedTransitions are those in the file.
	transitions, savedTransitions dnscache.Transitions
	transitionEnds                *time.Timer        // calls Changed when the next transition ends
	lookups                       singleflight.Group // merges equal DNS lookups that run at the same time
}

// New returns a Store with the caches that an earlier run saved.
func New(cfg Config) *Store {
	s := &Store{
		Config: cfg, caches: map[netip.Addr]*dnscache.Cache{}, hosts: map[netip.Addr][]string{},
		holderCaches: map[netip.Addr]dnscache.Cache{}, appliedCaches: map[netip.Addr]dnscache.Cache{},
		version: uint64(time.Now().UnixNano()), appliedChanged: make(chan struct{}),
		hostsChanged: make(chan struct{}), silent: map[netip.Addr]silence{},
	}
	before, err := restore(cfg.File)
	if err != nil {
		cfg.Log.Error("the saved addresses of FQDN destinations cannot be used, resolving them again", "error", err)
	}
	s.transitions, s.savedTransitions = before.Transitions, before.Transitions
	s.retired, s.evicted = before.Retired, before.Evicted
	s.awaited, s.savedAwaited = map[string]bool{}, before.Awaited
	s.own, s.savedOwn = map[string]ownResult{}, before.Own
	maps.Copy(s.own, before.Own)
	for _, host := range before.Awaited {
		s.awaited[host] = true
	}
	for vip, cache := range before.VIPs {
		if cache != nil {
			cache.Sanitize()
			s.caches[vip] = cache
		}
	}
	return s
}

func restore(file string) (s stored, err error) {
	text, err := safefile.Read(file, savedview.MaxSize)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if err == nil && s.Format != format {
		err = fmt.Errorf("written in format %d, and this version reads format %d", s.Format, format)
	}
	if err != nil {
		return stored{}, fmt.Errorf("read %s: %w", file, err)
	}
	return s, nil
}

// SetRoutes makes the Store track the hostnames of these routes. A hostname goes into the cache of its route's first VIP, whose
// holder resolves it. SetRoutes returns the routes to apply: the given ones, plus the removed destinations that a transition
// keeps in effect.
func (s *Store) SetRoutes(routes []cluster.Route) []cluster.Route {
	s.rebuildCaches(s.advanceTransitions(routes))
	// A transition advances when its hostname has been resolved. rebuildCaches may just have restored that hostname's addresses
	// from s.retired. No lookup result would follow to cause another apply, so advance again now.
	return s.advanceTransitions(routes)
}

// advanceTransitions starts and ends transitions according to the new routes. It returns the routes plus the removed destinations
// that are still in effect. It schedules a call of Changed for when the next transition ends.
func (s *Store) advanceTransitions(routes []cluster.Route) []cluster.Route {
	s.mu.Lock()
	defer s.mu.Unlock()
	resolved := func(r cluster.Route, host string) bool {
		cache := s.caches[r.VIP()]
		return cache != nil && len(cache.Names[host].Current(dnscache.BothFamilies)) > 0
	}
	s.transitions, s.Routes = s.transitions.Next(s.Routes, routes, resolved, time.Now()), routes
	if s.transitionEnds != nil {
		s.transitionEnds.Stop()
	}
	var first time.Time
	for _, t := range s.transitions {
		if !t.Until.IsZero() && (first.IsZero() || t.Until.Before(first)) {
			first = t.Until
		}
	}
	if !first.IsZero() {
		s.transitionEnds = time.AfterFunc(time.Until(first), s.Changed)
	}
	return s.transitions.AddTo(routes)
}

// Notes returns the notes for the status that say which removed destinations are still in effect.
func (s *Store) Notes() []cluster.Problem {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.transitions.Notes()
}

// rebuildCaches gives each VIP a cache with the hostnames of its routes. It moves the entries that no route needs any more to
// s.retired.
func (s *Store) rebuildCaches(routes []cluster.Route) {
	hosts := map[netip.Addr][]string{}
	standIns := map[netip.Addr][]netip.Addr{}
	for _, r := range routes {
		if len(r.VIPs) > 1 {
			standIns[r.VIP()] = append(standIns[r.VIP()], r.VIPs[1:]...)
		}
		for _, d := range r.Destinations {
			if d.Host != "" {
				hosts[r.VIP()] = append(hosts[r.VIP()], d.Host)
			}
		}
	}
	for vip := range hosts {
		slices.Sort(hosts[vip])
		hosts[vip] = slices.Compact(hosts[vip])
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.standIns = standIns
	// Stop awaiting the hostnames that no route has any more.
	maps.DeleteFunc(s.awaited, func(host string, _ bool) bool {
		listsHost := func(ofVIP []string) bool { return slices.Contains(ofVIP, host) }
		return !slices.ContainsFunc(slices.Collect(maps.Values(hosts)), listsHost)
	})
	if maps.EqualFunc(hosts, s.hosts, slices.Equal) {
		return
	}
	before, caches := s.hosts, make(map[netip.Addr]*dnscache.Cache, len(hosts))
	for vip, all := range hosts {
		cache := &dnscache.Cache{}
		if s.caches[vip] != nil {
			*cache = s.caches[vip].Clone()
		}
		cache.RestoreRetired(s.retired, time.Now(), s.OnGateway)
		for other, theirs := range s.caches {
			// If this VIP has a new hostname, its route may have moved here from another VIP. The addresses that its pods were
			// given must survive the move. So merge the whole of each other cache. SetHosts below drops the hostnames of other
			// routes again.
			if other != vip && slices.ContainsFunc(all, func(h string) bool { return !slices.Contains(before[vip], h) }) {
				cache.Merge(theirs.Clone(), time.Now())
			}
		}
		cache.Merge(s.holderCaches[vip], time.Now())
		cache.SetHosts(all)
		caches[vip] = cache
	}
	s.retired = s.retired.Next(s.caches, caches, time.Now(), s.OnGateway) // adds the hostnames that only the old caches have
	s.hosts, s.caches = hosts, caches
	for vip, holderCache := range s.holderCaches {
		s.endWaits(vip, holderCache) // stop awaiting the hostnames that the holder has resolved
	}
	close(s.hostsChanged)
	s.hostsChanged = make(chan struct{})
}

// BeginApply returns the addresses to apply to the kernel. Call Applied once they are there.
func (s *Store) BeginApply() cluster.Names {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := s.applying
	s.applying = make(map[netip.Addr]dnscache.Cache, len(s.caches))
	all := make(cluster.Names, len(s.caches))
	for vip, cache := range s.caches {
		s.applying[vip], all[vip] = cache.Clone(), cache.Addresses()
	}
	if !s.OnGateway {
		hosts := slices.Concat(slices.Collect(maps.Values(s.hosts))...)
		s.evicted = s.evicted.Next(before, s.applying, hosts, time.Now()) // records the addresses evicted since the last apply
		s.applyingAwaited = slices.Sorted(maps.Keys(s.awaited))
		s.addOwn(all)
	}
	return all
}

// Applied records that the result of the last BeginApply is in the kernel. It saves those caches, and then publishes them.
func (s *Store) Applied() {
	s.mu.Lock()
	applying, transitions := s.applying, s.transitions
	// The file's content, apart from the caches.
	fileContent := stored{
		Format: format, Transitions: transitions, Retired: s.retired, Evicted: s.evicted, Awaited: s.applyingAwaited,
	}
	fileContent.Own = maps.Clone(s.own)
	// Compare the caches, the awaited hostnames, the agent's own results and the transitions with those that were saved last.
	sameCaches := maps.EqualFunc(applying, s.appliedCaches, func(a, b dnscache.Cache) bool { return a.Equal(b) })
	sameOwn := maps.EqualFunc(fileContent.Own, s.savedOwn, func(a, b ownResult) bool { return slices.Equal(a.Addrs, b.Addrs) })
	sameTransitions := len(transitions)+len(s.savedTransitions) == 0 || reflect.DeepEqual(transitions, s.savedTransitions)
	sameState := sameCaches && slices.Equal(fileContent.Awaited, s.savedAwaited)
	unchanged := sameState && sameOwn && sameTransitions
	s.mu.Unlock()
	if unchanged {
		// Nothing has changed, so only repeat a save that has failed.
		if atomicfile.Failed(s.File) {
			_ = save(s.File, applying, fileContent) // the status reports a failure
		}
		return
	}
	if err := save(s.File, applying, fileContent); err != nil {
		s.Log.Error("cannot save the addresses of FQDN destinations: a restart would use older ones", "error", err)
	}
	hostsByCNAMETarget := map[string][]string{}
	for _, cache := range applying {
		for name, n := range cache.Names {
			for _, target := range n.Targets {
				hostsByCNAMETarget[target.Name] = append(hostsByCNAMETarget[target.Name], name)
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.appliedCaches, s.hostsByCNAMETarget, s.savedTransitions = applying, hostsByCNAMETarget, transitions
	s.savedAwaited, s.savedOwn = fileContent.Awaited, fileContent.Own
	s.version++
	s.wakeWaiters()
}

// wakeWaiters wakes the goroutines that wait on the channel from AppliedCache. The caller holds s.mu.
func (s *Store) wakeWaiters() {
	close(s.appliedChanged)
	s.appliedChanged = make(chan struct{})
}

// save writes the caches with the other fields of s.
func save(file string, caches map[netip.Addr]dnscache.Cache, s stored) error {
	s.VIPs = make(map[netip.Addr]*dnscache.Cache, len(caches))
	for vip, cache := range caches {
		s.VIPs[vip] = &cache
	}
	text, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("save %s: %w", file, err)
	}
	// No fsync, because pods' DNS responses wait for this write. Losing the file in a power cut is harmless: the pods that knew
	// the addresses are gone too.
	return atomicfile.WriteUnsynced(file, 0o600, text)
}

// AppliedCache returns the VIP's cache as the kernel has it, its version, and a channel that is closed when the version
// changes.
func (s *Store) AppliedCache(vip netip.Addr) (cache dnscache.Cache, version uint64, updated <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.appliedCaches[vip], s.version, s.appliedChanged
}

// Hosts returns the hostnames and wildcards of the routes with this VIP.
func (s *Store) Hosts(vip netip.Addr) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hosts[vip]
}

// StandIns returns the other VIPs of the routes whose first VIP is this one, sorted. Their holders can resolve the hostnames
// while this VIP has no holder.
func (s *Store) StandIns(vip netip.Addr) []netip.Addr {
	s.mu.Lock()
	defer s.mu.Unlock()
	return cluster.SortedAddrs(slices.Clone(s.standIns[vip]))
}

// Change lets the function change edit the VIP's cache, with the lock held. If it returns true, Config.Changed is called.
func (s *Store) Change(vip netip.Addr, change func(*dnscache.Cache) bool) {
	s.mu.Lock()
	cache := s.caches[vip]
	changed := cache != nil && change(cache)
	s.mu.Unlock()
	if changed {
		s.Changed()
	}
}

// Run runs maintain in a goroutine for each VIP that has hostnames, and drops expired addresses, until the context ends.
func (s *Store) Run(ctx context.Context, maintain func(ctx context.Context, vip netip.Addr)) error {
	running := map[netip.Addr]context.CancelFunc{}
	var all sync.WaitGroup
	defer all.Wait()
	ticker := time.NewTicker(forgetEvery)
	defer ticker.Stop()
	for {
		s.mu.Lock()
		hostsChanged, vips := s.hostsChanged, slices.Collect(maps.Keys(s.hosts))
		s.mu.Unlock()
		for vip, cancel := range running {
			if !slices.Contains(vips, vip) {
				cancel()
				delete(running, vip)
			}
		}
		for _, vip := range vips {
			if running[vip] == nil {
				vipCtx, cancel := context.WithCancel(ctx)
				defer cancel()
				running[vip] = cancel
				all.Go(func() { maintain(vipCtx, vip) })
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-hostsChanged:
		case now := <-ticker.C:
			s.mu.Lock()
			// With nil for the old and the new caches, Next only drops the expired entries.
			s.retired = s.retired.Next(nil, nil, now, s.OnGateway)
			// The agent rejects connections to an evicted address for a while. When that time is over, an apply must remove the
			// rule.
			evictionEnded := slices.ContainsFunc(s.evicted, func(e dnscache.Eviction) bool { return !now.Before(e.Until) })
			s.mu.Unlock()
			for _, vip := range vips {
				s.Change(vip, func(b *dnscache.Cache) bool { return b.Expire(now, s.OnGateway) || evictionEnded })
			}
		}
	}
}

// Entries returns all known hostnames, applied or not.
func (s *Store) Entries() []dnscache.Entry {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []dnscache.Entry
	for vip, cache := range s.caches {
		all = append(all, cache.Clone().Entries(vip)...)
	}
	dnscache.Sort(all)
	return all
}

// RecordUsed records which addresses have connections now.
func (s *Store) RecordUsed(used map[netip.Addr]bool) {
	s.mu.Lock()
	vips := slices.Collect(maps.Keys(s.caches))
	s.mu.Unlock()
	for _, vip := range vips {
		s.Change(vip, func(b *dnscache.Cache) bool {
			return b.RecordUse(func(a netip.Addr) bool { return used[a] }, time.Now())
		})
	}
}
