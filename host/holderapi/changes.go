package holderapi

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/netip"
	"sync"
	"time"

	"github.com/sallyport/sallyport/host/dnscache"
)

// Every agent long-polls the VIP's holder for its DNS cache. This file encodes the responses: the whole cache, or only the
// hostnames that have changed since the client's version.

// changesHeader is the request header by which a client says that it still has the version named in its If-None-Match, and
// accepts only the changes since then.
const changesHeader = "Sallyport-Changes"

// encodedCaches caches the JSON encoding of each VIP's DNS cache. A hostname is encoded once per change, however many nodes poll.
type encodedCaches struct {
	mu    sync.Mutex
	byVIP map[netip.Addr]*encodedCache
}

// encodedCache is one VIP's encoded DNS cache. It can produce the changes since any version from first to last. Versions count up
// from the start time of their process in nanoseconds, so another holder's version does not lie between first and last.
type encodedCache struct {
	first, last uint64
	records     map[string]record // by hostname
	whole       []byte            // all hostnames as JSON object members; nil until a client needs them
	changes     map[uint64][]byte // the members that have changed since a version
}

// record is one hostname of an encodedCache, with its encoding and the version in which it last changed.
type record struct {
	name    *dnscache.Name // nil: removed
	member  []byte         // "hostname":{...}, as a member of a JSON object
	changed uint64
}

const (
	// mostRemoved is how many removed names an encodedCache remembers. After that, all clients get the whole cache once.
	mostRemoved = 1024
	// mostCached is the most entries in encodedCache.changes.
	mostCached = 16
)

// encode returns the JSON response body, in parts to be written in order. version is that of cache, and known is the version
// that the client has, or 0. encode also returns the body's version. That is newer than version if another request has already
// encoded a later cache.
func (all *encodedCaches) encode(vip netip.Addr, cache dnscache.Cache, version, known uint64) ([][]byte, uint64) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.byVIP == nil {
		all.byVIP = map[netip.Addr]*encodedCache{}
	}
	e := all.byVIP[vip]
	if e == nil || (version > e.last && len(e.records) > len(cache.Names)+mostRemoved) {
		e = &encodedCache{first: version, records: map[string]record{}}
		all.byVIP[vip] = e
	}
	if version > e.last {
		e.update(cache, version)
	}
	partial := known >= e.first && known <= e.last
	head := fmt.Appendf(nil, `{"now":%q,"partial":%t,"names":{`, time.Now().Format(time.RFC3339Nano), partial)
	if partial {
		return [][]byte{head, e.since(known), []byte("}}\n")}, e.last
	}
	if e.whole == nil {
		e.whole = e.members(func(r record) bool { return r.name != nil })
	}
	return [][]byte{head, e.whole, []byte("}}\n")}, e.last
}

// update updates the encoding to a newer version of the cache.
func (e *encodedCache) update(cache dnscache.Cache, version uint64) {
	set := func(name string, n *dnscache.Name) {
		object, _ := json.Marshal(map[string]*dnscache.Name{name: n}) // cannot fail: the DNS store has encoded the same value
		e.records[name] = record{n, bytes.TrimSuffix(bytes.TrimPrefix(object, []byte("{")), []byte("}")), version}
	}
	for name, r := range e.records {
		if r.name != nil && cache.Names[name] == nil {
			set(name, nil)
		}
	}
	for name, n := range cache.Names {
		if was := e.records[name].name; was == nil || !was.Equal(n) {
			set(name, n)
		}
	}
	e.last = version
	e.whole = nil
	e.changes = map[uint64][]byte{}
}

func (e *encodedCache) since(known uint64) []byte {
	members, cached := e.changes[known]
	if !cached {
		if members = e.members(func(r record) bool { return r.changed > known }); len(e.changes) < mostCached {
			e.changes[known] = members
		}
	}
	return members
}

func (e *encodedCache) members(wanted func(record) bool) []byte {
	var members [][]byte
	for _, r := range e.records {
		if wanted(r) {
			members = append(members, r.member)
		}
	}
	return bytes.Join(members, []byte(","))
}
