// Package store keeps the names of all VIPs on one host: what is known of them, and what of that is in force. An
// address is published only once it is in the kernel, and on disk so that a restart does not forget it.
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
	"slices"
	"sync"
	"time"

	"github.com/sallyport/sallyport/cluster"
	"github.com/sallyport/sallyport/cluster/lastview"
	"github.com/sallyport/sallyport/internal/plainfile"
	"github.com/sallyport/sallyport/names"
)

// forgetEvery is how often expired addresses and names are dropped.
const forgetEvery = time.Minute

// format is the version of the file's format. Raise it when the meaning of a field changes.
const format = 1

type stored struct {
	Format int                        `json:"format"`
	VIPs   map[netip.Addr]*names.Book `json:"vips"`
}

// Config of a Store.
type Config struct {
	File string // where the names are kept over a restart
	// Admits is set on a gateway, which keeps addresses longer than the nodes that steer to them.
	Admits bool
	// Changed is called when the names need to be applied to the kernel.
	Changed func()
	Log     *slog.Logger
}

// Store keeps a book of names for each VIP.
type Store struct {
	Config

	mu             sync.Mutex
	books          map[netip.Addr]*names.Book
	hosts          map[netip.Addr][]string
	holderBooks    map[netip.Addr]names.Book // the holder's last book, with names that no route here has yet
	taken          map[netip.Addr]names.Book // what Take returned last
	inForce        map[netip.Addr]names.Book
	version        uint64        // of what is in force
	inForceChanged chan struct{} // closed when inForce changes
	hostsChanged   chan struct{} // closed when hosts changes
	silent         map[netip.Addr]silence
}

// New returns a Store with the names that an earlier run saved.
func New(cfg Config) *Store {
	s := &Store{
		Config: cfg, books: map[netip.Addr]*names.Book{}, hosts: map[netip.Addr][]string{},
		holderBooks: map[netip.Addr]names.Book{}, inForce: map[netip.Addr]names.Book{},
		version: uint64(time.Now().UnixNano()), inForceChanged: make(chan struct{}), hostsChanged: make(chan struct{}), silent: map[netip.Addr]silence{},
	}
	before, err := restore(cfg.File)
	if err != nil {
		cfg.Log.Error("the addresses of partners' names are asked for anew", "error", err)
	}
	for vip, book := range before.VIPs {
		if book != nil {
			book.Sanitize()
			s.books[vip] = book
		}
	}
	return s
}

func restore(file string) (s stored, err error) {
	text, err := plainfile.Read(file, lastview.Most)
	if errors.Is(err, fs.ErrNotExist) {
		return s, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if err == nil && s.Format != format {
		err = fmt.Errorf("written in format %d, this program reads %d", s.Format, format)
	}
	if err != nil {
		return stored{}, fmt.Errorf("read %s: %w", file, err)
	}
	return s, nil
}

// Want sets the host names to track to those of the routes. It groups them by VIP, whose holder resolves them.
func (s *Store) Want(routes []cluster.Route) {
	hosts := map[netip.Addr][]string{}
	for _, r := range routes {
		for _, d := range r.Destinations {
			if d.Host != "" {
				hosts[r.VIP] = append(hosts[r.VIP], d.Host)
			}
		}
	}
	for vip := range hosts {
		slices.Sort(hosts[vip])
		hosts[vip] = slices.Compact(hosts[vip])
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if maps.EqualFunc(hosts, s.hosts, slices.Equal) {
		return
	}
	before, books := s.hosts, make(map[netip.Addr]*names.Book, len(hosts))
	for vip, all := range hosts {
		book := &names.Book{}
		if s.books[vip] != nil {
			*book = s.books[vip].Clone()
		}
		for other, theirs := range s.books {
			// A route that moves to another VIP keeps the addresses that its pods were given.
			if other != vip && slices.ContainsFunc(all, func(h string) bool { return !slices.Contains(before[vip], h) }) {
				book.Follow(theirs.Clone(), time.Now())
			}
		}
		book.Follow(s.holderBooks[vip], time.Now())
		book.Want(all)
		books[vip] = book
	}
	s.hosts, s.books = hosts, books
	close(s.hostsChanged)
	s.hostsChanged = make(chan struct{})
}

// Take returns the addresses to apply to the kernel. Call Applied once they are there.
func (s *Store) Take() cluster.Names {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.taken = make(map[netip.Addr]names.Book, len(s.books))
	all := make(cluster.Names, len(s.books))
	for vip, book := range s.books {
		s.taken[vip], all[vip] = book.Clone(), book.Addresses()
	}
	return all
}

// Applied records that the result of the last Take is in the kernel. It saves those books, and then publishes them.
func (s *Store) Applied() {
	s.mu.Lock()
	taken := s.taken
	same := maps.EqualFunc(taken, s.inForce, func(a, b names.Book) bool { return a.Equal(b) })
	s.mu.Unlock()
	if same {
		return
	}
	if err := save(s.File, taken); err != nil {
		s.Log.Error("a restart would begin with older addresses of partners' names", "error", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inForce = taken
	s.version++
	close(s.inForceChanged)
	s.inForceChanged = make(chan struct{})
}

func save(file string, books map[netip.Addr]names.Book) error {
	s := stored{Format: format, VIPs: make(map[netip.Addr]*names.Book, len(books))}
	for vip, book := range books {
		s.VIPs[vip] = &book
	}
	text, err := json.Marshal(s)
	if err != nil {
		return fmt.Errorf("save %s: %w", file, err)
	}
	return lastview.Replace(file, text)
}

// InForce returns the VIP's book as the kernel has it, its version, and a channel that is closed when the version
// changes.
func (s *Store) InForce(vip netip.Addr) (book names.Book, version uint64, news <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.inForce[vip], s.version, s.inForceChanged
}

// Hosts returns the host names of the routes with this VIP.
func (s *Store) Hosts(vip netip.Addr) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.hosts[vip]
}

// Change calls change on the VIP's book with the lock held, and then Changed if change returned true.
func (s *Store) Change(vip netip.Addr, change func(*names.Book) bool) {
	s.mu.Lock()
	book := s.books[vip]
	changed := book != nil && change(book)
	s.mu.Unlock()
	if changed {
		s.Changed()
	}
}

// Run runs tend in a goroutine for each VIP that has names, and drops expired addresses, until the context ends.
func (s *Store) Run(ctx context.Context, tend func(ctx context.Context, vip netip.Addr)) error {
	tended := map[netip.Addr]context.CancelFunc{}
	var all sync.WaitGroup
	defer all.Wait()
	ticker := time.NewTicker(forgetEvery)
	defer ticker.Stop()
	for {
		s.mu.Lock()
		hostsChanged, vips := s.hostsChanged, slices.Collect(maps.Keys(s.hosts))
		s.mu.Unlock()
		for vip, end := range tended {
			if !slices.Contains(vips, vip) {
				end()
				delete(tended, vip)
			}
		}
		for _, vip := range vips {
			if tended[vip] == nil {
				one, end := context.WithCancel(ctx)
				defer end()
				tended[vip] = end
				all.Go(func() { tend(one, vip) })
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-hostsChanged:
		case now := <-ticker.C:
			for _, vip := range vips {
				s.Change(vip, func(b *names.Book) bool { return b.Forget(now, s.Admits) })
			}
		}
	}
}

// Entries returns all known names, in force or not.
func (s *Store) Entries() []names.Entry {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []names.Entry
	for vip, book := range s.books {
		all = append(all, book.Clone().Entries(vip)...)
	}
	names.Sort(all)
	return all
}

// Used records which addresses have connections now.
func (s *Store) Used(used map[netip.Addr]bool) {
	s.mu.Lock()
	vips := slices.Collect(maps.Keys(s.books))
	s.mu.Unlock()
	for _, vip := range vips {
		s.Change(vip, func(b *names.Book) bool { return b.Used(func(a netip.Addr) bool { return used[a] }, time.Now()) })
	}
}
