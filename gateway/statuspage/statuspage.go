// Package statuspage serves the status page of one gateway. The page is a single file that loads nothing from elsewhere, and
// server-sent events keep it current while it is open.
package statuspage

import (
	"context"
	"crypto/sha256"
	_ "embed" // the page
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

//go:embed index.html
var document string

// policy lets the document run its own script and style and connect to this server, and nothing else. A name or message
// on the page can then do no harm, even if it is ever parsed as HTML.
var policy = fmt.Sprintf("default-src 'none'; script-src %s; style-src %s; connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
	hash("script"), hash("style"))

// hash returns the Content-Security-Policy hash source for the document's only element of that name.
func hash(element string) string {
	_, rest, _ := strings.Cut(document, "<"+element+">")
	text, _, _ := strings.Cut(rest, "</"+element+">")
	sum := sha256.Sum256([]byte(text))
	return "'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
}

// Page is the status page of one gateway. It costs nothing while it has no reader.
type Page struct {
	buildView func(context.Context) View
	readers   chan struct{} // semaphore, one slot for each reader

	changes atomic.Uint64 // counts the calls of Changed
	mu      sync.Mutex
	changed chan struct{} // closed by the next call of Changed

	cacheMu       sync.Mutex
	cached        []byte // the last View, encoded
	cachedAt      time.Time
	cachedChanges uint64 // the value of changes that cached includes
}

const (
	// maxReaders limits the concurrent readers.
	maxReaders = 32
	// refreshEvery is how often the view is rebuilt while Changed is not called. A reader (an open browser page) gets an event
	// that often, even if the view has not changed. It takes a longer silence to mean that the gateway is gone.
	refreshEvery = time.Second
	// writeTimeout is how long a reader may take to read an event.
	writeTimeout = 10 * time.Second
)

// New returns a Page that calls buildView for the view while it has readers: about once a second, and after Changed.
func New(buildView func(context.Context) View) *Page {
	return &Page{buildView: buildView, readers: make(chan struct{}, maxReaders), changed: make(chan struct{})}
}

// Changed makes all readers get a new view immediately. It never blocks.
func (p *Page) Changed() {
	p.changes.Add(1)
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *Page) nextChange() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.changed
}

// Document serves the page's HTML, which has no data in it.
func (p *Page) Document(w http.ResponseWriter, _ *http.Request) {
	h := w.Header()
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-cache")
	_, _ = w.Write([]byte(document)) // an error only means that the client has gone away
}
