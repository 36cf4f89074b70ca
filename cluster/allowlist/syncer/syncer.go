// Package syncer keeps a firewall's nftables sets or ipsets equal to the last trusted allowlist (the cluster's VIPs or node
// addresses), across restarts and while the cluster is unreachable. It is the command "sallyport allowlist sync".
//
// A wrong list would lock the cluster out, so the sets stay unchanged in these cases:
//
//   - The gateway says that its cluster state may be stale, and there is a list already.
//   - The response is malformed, or contains a CIDR or an address such as 0.0.0.0.
//   - The response has no address, and does not say that the cluster has no routes.
//   - No address remains after --within and --route.
package syncer

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sallyport/sallyport/cluster/allowlist"
	"github.com/sallyport/sallyport/cluster/savedview"
	"github.com/sallyport/sallyport/internal/atomicfile"
	"github.com/sallyport/sallyport/internal/reconcile"
	"github.com/sallyport/sallyport/internal/safefile"
)

// Source delivers a list, and again whenever the list changes, until its context ends.
type Source interface {
	Run(ctx context.Context, deliver func(allowlist.List)) error
}

// Firewall is what is kept equal to the list.
type Firewall interface {
	Apply(ctx context.Context, all []allowlist.Address) (added, removed []netip.Addr, err error)
	// Watch calls changed when another program may have changed the firewall.
	Watch(ctx context.Context, changed func()) error
}

// Config of a Keeper.
type Config struct {
	Kind allowlist.Kind
	// File stores the last trusted list, before Names and Within filter it.
	File string
	// Names selects the entries to admit; empty: all.
	Names []string
	// Within are the ranges that an address must lie in; none: any.
	Within []netip.Prefix
}

// Keeper keeps one firewall equal to the list from a Source.
type Keeper struct {
	cfg      Config
	source   Source
	firewall Firewall
	log      *slog.Logger
	loop     *reconcile.Loop

	mu      sync.Mutex
	trusted *allowlist.List
	unsaved bool              // trusted is not in File yet
	logged  map[string]string // the text of the last error, by log message
}

// resyncEvery is how often the sets are checked, because ipset announces no changes.
const resyncEvery = 10 * time.Second

// New returns a Keeper. It starts nothing.
func New(cfg Config, source Source, firewall Firewall, log *slog.Logger) *Keeper {
	k := &Keeper{cfg: cfg, source: source, firewall: firewall, log: log, logged: map[string]string{}}
	k.loop = reconcile.New("allowlist", log, k.apply)
	k.loop.Resync = resyncEvery
	return k
}

// Run keeps the firewall up to date until the context ends, and leaves the sets in place then.
func (k *Keeper) Run(ctx context.Context) error {
	if err := os.MkdirAll(filepath.Dir(k.cfg.File), 0o755); err != nil {
		return fmt.Errorf("create the directory of the saved list: %w", err)
	}
	k.restore()
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error { return k.loop.Run(ctx) })
	g.Go(func() error { return k.firewall.Watch(ctx, k.loop.Kick) })
	g.Go(func() error { return k.source.Run(ctx, k.deliver) })
	return g.Wait()
}

// restore loads the saved list, so that a restart continues with it even if the cluster is unreachable.
func (k *Keeper) restore() {
	text, err := safefile.Read(k.cfg.File, savedview.MaxSize) // the second argument is a size limit
	if errors.Is(err, fs.ErrNotExist) {
		k.log.Info("no saved list: leaving the sets unchanged until a list arrives", "file", k.cfg.File)
		return
	}
	var list allowlist.List
	if err == nil {
		list, err = allowlist.DecodeWithChecksum(text)
	}
	if err == nil && list.Kind != k.cfg.Kind {
		err = fmt.Errorf("it is a list of %s, not of %s: give another --state-dir", list.Kind, k.cfg.Kind)
	}
	if err != nil {
		k.log.Error("the saved list cannot be used", "file", k.cfg.File, "error", err)
		return
	}
	k.trusted = &list
	k.log.Info("the saved list is in effect", "file", k.cfg.File, "entries", len(list.Entries))
	k.loop.Kick()
}

// deliver accepts a list from the source, if it can be trusted.
func (k *Keeper) deliver(received allowlist.List) {
	k.mu.Lock()
	defer k.mu.Unlock()
	list, err := allowlist.Accept(k.trusted, received)
	k.logChange("rejected the received list, the previous list stays in effect", err)
	if err == nil {
		k.trusted, k.unsaved = list, true
	}
	k.loop.Kick()
}

// logChange logs an error once, and again when it changes or clears. The caller must have locked k.mu.
func (k *Keeper) logChange(what string, err error) {
	current := ""
	if err != nil {
		current = err.Error()
	}
	before := k.logged[what]
	k.logged[what] = current
	switch current {
	case before:
	case "":
		k.log.Info("error resolved", "what", what)
	default:
		k.log.Error(what, "error", err)
	}
}

// apply saves the list to the disk, and writes it to the firewall.
func (k *Keeper) apply(ctx context.Context) error {
	k.mu.Lock()
	list, unsaved := k.trusted, k.unsaved
	k.unsaved = false
	k.mu.Unlock()
	if list == nil {
		return nil
	}
	var errs []error
	if unsaved {
		if err := atomicfile.Write(k.cfg.File, 0o600, allowlist.EncodeWithChecksum(*list)); err != nil {
			errs = append(errs, err)
			k.mu.Lock()
			k.unsaved = true
			k.mu.Unlock()
		}
	}
	selected, missingErr := list.Only(k.cfg.Names)
	selected, outsideErr := selected.Within(k.cfg.Within)
	emptyErr := selected.CheckNotEmpty()
	k.mu.Lock()
	k.logChange("some requested entries are not in the list", missingErr)
	k.logChange("ignoring addresses outside --within", outsideErr)
	k.logChange("the list is unexpectedly empty, leaving the sets unchanged", emptyErr)
	k.mu.Unlock()
	if emptyErr == nil {
		added, removed, err := k.firewall.Apply(ctx, selected.Addresses())
		if len(added)+len(removed) > 0 {
			k.log.Info("the sets have changed", "added", added, "removed", removed)
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}
