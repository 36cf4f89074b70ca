// Package endpoint serves an allowlist over HTTP, with an ETag and long polling: a request can wait until the list
// changes. An allowlist has the addresses that a firewall outside the cluster must allow, such as the routes' VIPs.
package endpoint

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster/allowlist"
	"github.com/sallyport/sallyport/internal/semaphore"
)

const (
	// Path is the URL path of the list.
	Path = "/allowlist"
	// maxWait is how long a request may wait, and maxWaiting how many may wait at once.
	maxWait    = 5 * time.Minute
	maxWaiting = 512
	// maxWaitingPerAddr keeps one client from taking all places.
	maxWaitingPerAddr = 128
	// writeTimeout is how long a client may take to read an answer.
	writeTimeout = 30 * time.Second
)

// Endpoint is an http.Handler of GET /allowlist.
type Endpoint struct {
	current func() (allowlist.List, bool)
	waiting *semaphore.Semaphore

	mu      sync.Mutex
	changed chan struct{}
}

// New returns an Endpoint that serves the list from current, which returns false while there is no list yet.
func New(current func() (allowlist.List, bool)) *Endpoint {
	return &Endpoint{current: current, waiting: semaphore.New(maxWaiting, maxWaitingPerAddr), changed: make(chan struct{})}
}

// Changed makes all waiting requests check the list again.
func (e *Endpoint) Changed() {
	e.mu.Lock()
	defer e.mu.Unlock()
	close(e.changed)
	e.changed = make(chan struct{})
}

// next returns a channel that the next call of Changed closes.
func (e *Endpoint) next() <-chan struct{} {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.changed
}

// query is the parameters of a request.
type query struct {
	format string
	names  []string       // of the routes to list; none: all
	sets   allowlist.Sets // the kernel sets to fill, for the formats nft and ipset
	wait   time.Duration
}

func parse(r *http.Request) (q query, err error) {
	values, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return q, fmt.Errorf("?%s: %w", r.URL.RawQuery, err)
	}
	for key := range values {
		if !slices.Contains([]string{"format", "route", "set", "wait"}, key) {
			return q, fmt.Errorf("%s: unknown parameter: use format, route, set or wait", key)
		}
	}
	q.names, q.format = values["route"], values.Get("format")
	if q.format == "" {
		q.format = allowlist.Text
	}
	if !slices.Contains(allowlist.Formats, q.format) {
		return q, fmt.Errorf("format=%s: choose one of %s", q.format, strings.Join(allowlist.Formats, ", "))
	}
	if set := values.Get("set"); set != "" {
		switch q.format {
		case allowlist.NFT:
			q.sets, err = allowlist.ParseNFT(set)
		case allowlist.IPSet:
			q.sets, err = allowlist.ParseIPSet(set)
		default:
			err = errors.New("only with format=nft or format=ipset")
		}
		if err != nil {
			return q, fmt.Errorf("set=%s: %w", set, err)
		}
	}
	if wait := values.Get("wait"); wait != "" {
		seconds, err := strconv.Atoi(strings.TrimSuffix(wait, "s"))
		if err != nil || seconds < 0 {
			return q, fmt.Errorf("wait=%s: give seconds, such as 30", wait)
		}
		q.wait = min(time.Duration(seconds), maxWait/time.Second) * time.Second
	}
	return q, nil
}

// ServeHTTP implements http.Handler.
func (e *Endpoint) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q, err := parse(r)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	known := r.Header.Get("If-None-Match")
	ctx, cancel := context.WithTimeout(r.Context(), q.wait)
	defer cancel()
	hasSlot := false
	for {
		next := e.next()
		body, status, err := e.body(q)
		if err != nil {
			w.Header().Set("Retry-After", "1")
			http.Error(w, err.Error(), status)
			return
		}
		tag := etag(body)
		if !matches(known, tag) {
			answer(w, q.format, tag, body)
			return
		}
		if q.wait > 0 && !hasSlot {
			from, _ := netip.ParseAddrPort(r.RemoteAddr)
			leave := e.waiting.Acquire(from.Addr())
			if leave == nil {
				w.Header().Set("Retry-After", "1")
				why := fmt.Sprintf("too many long polls (the limit is %d, or %d from one address): use another gateway",
					maxWaiting, maxWaitingPerAddr)
				http.Error(w, why, http.StatusServiceUnavailable)
				return
			}
			hasSlot = true
			defer leave()
		}
		select {
		case <-next:
			continue
		case <-ctx.Done():
		}
		// Check once more. The list's field Doubt, which says why it may be out of date, changes without a call of Changed.
		if body, _, err := e.body(q); err == nil && etag(body) != tag {
			answer(w, q.format, etag(body), body)
			return
		}
		w.Header().Set("ETag", tag)
		w.WriteHeader(http.StatusNotModified)
		return
	}
}

func (e *Endpoint) body(q query) (body []byte, status int, err error) {
	list, ok := e.current()
	if !ok {
		return nil, http.StatusServiceUnavailable, errors.New("this gateway has not loaded the cluster state yet")
	}
	list, err = list.Only(q.names)
	if err != nil {
		return nil, http.StatusNotFound, err
	}
	if body, err = allowlist.Print(list, q.format, q.sets); err != nil {
		return nil, http.StatusServiceUnavailable, err
	}
	return body, http.StatusOK, nil
}

func answer(w http.ResponseWriter, format, tag string, body []byte) {
	kind := "text/plain; charset=utf-8"
	switch format {
	case allowlist.JSON:
		kind = "application/json"
	case allowlist.Salt:
		kind = "application/yaml"
	}
	w.Header().Set("Content-Type", kind)
	w.Header().Set("ETag", tag)
	w.Header().Set("Cache-Control", "no-cache")
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(writeTimeout)) // fails only where deadlines are not supported, as in tests
	_, _ = w.Write(body)                                                             // fails only if the client went away
}

// etag depends only on the body, so all gateways with the same list return the same tag.
func etag(body []byte) string {
	sum := sha256.Sum256(body)
	return fmt.Sprintf(`"%x"`, sum[:16])
}

// matches reports whether an If-None-Match header matches tag (RFC 9110, 13.1.2).
func matches(header, tag string) bool {
	for known := range strings.SplitSeq(header, ",") {
		known = strings.TrimPrefix(strings.TrimSpace(known), "W/")
		if known == tag || known == "*" {
			return true
		}
	}
	return false
}
