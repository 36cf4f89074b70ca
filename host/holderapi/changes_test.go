package holderapi

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"testing"

	"github.com/sallyport/sallyport/host/dnscache"
)

// holder answers a client without a network.
type holder struct {
	Server
	cache   dnscache.Cache
	version uint64
	whole   bool // the client does not ask for changes
	sent    pollResponse
}

func newHolder(version uint64, size int) *holder {
	h := &holder{version: version, cache: dnscache.Cache{Names: map[string]*dnscache.Name{}}}
	for i := range size {
		h.cache.Names[fmt.Sprint(i, ".example")] = &dnscache.Name{TTL: 5}
	}
	h.AppliedCache = func(netip.Addr) (dnscache.Cache, uint64, <-chan struct{}) { return h.cache.Clone(), h.version, nil }
	return h
}

func (h *holder) RoundTrip(r *http.Request) (*http.Response, error) {
	if h.whole {
		r.Header.Del(changesHeader)
	}
	w := httptest.NewRecorder()
	h.serve(w, r, netip.Addr{}, netip.Addr{})
	h.sent = pollResponse{}
	return w.Result(), json.Unmarshal(w.Body.Bytes(), &h.sent)
}

func TestAFollowerGetsOnlyTheNamesThatChanged(t *testing.T) {
	h := newHolder(1000, 100)
	prompt := &Client{base: "http://holder"}
	slow := &Client{base: "http://holder"}
	follows := func(what string, c *Client, want int) {
		t.Helper()
		h.version++
		c.http = &http.Client{Transport: h}
		if cache, err := c.poll(t.Context()); err != nil || !cache.Equal(h.cache) {
			t.Fatalf("%s: the follower's book differs: %v", what, err)
		}
		if len(h.sent.Names) != want {
			t.Errorf("%s: %d names were sent, want %d", what, len(h.sent.Names), want)
		}
	}
	follows("at first", slow, 100)
	follows("at first", prompt, 100)
	h.cache.Names["new.example"] = &dnscache.Name{}
	follows("a new name", prompt, 1)
	h.cache.Names["1.example"].TTL++
	delete(h.cache.Names, "2.example")
	follows("a change and a removal", prompt, 2)
	follows("several versions", slow, 3)
	h.whole = true
	follows("without the header", slow, 100)
	h = newHolder(500, 7)
	follows("an older holder", prompt, 7)
	h = newHolder(2000, 2*mostRemoved)
	follows("a younger holder", prompt, 2*mostRemoved)
	clear(h.cache.Names)
	follows("too many removals", prompt, 0)
}
