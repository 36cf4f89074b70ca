package conntrack

import (
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/internal/sysctl"
)

// SourceWatcher receives the events of new conntrack entries from a set of source addresses in zone 0. The events wait in the
// kernel until Drain, and wake no thread. It is not safe for concurrent use, and the zero value has no sources.
type SourceWatcher struct {
	listener *Listener // nil without sources
	sources  []netip.Addr
	// sawEvent is true once an event has arrived, which proves that events work. A kernel may lack them, and a rule may suppress
	// them (CT --ctevents).
	sawEvent bool
}

// Follow sets the sources. Without any, it ends the subscription, so that the kernel builds no events.
func (o *SourceWatcher) Follow(sources []netip.Addr) (err error) {
	if len(sources) == 0 {
		o.Close()
	}
	if slices.Equal(sources, o.sources) {
		return nil
	}
	if o.listener == nil {
		if o.listener, err = Listen(0, onlyNew); err != nil {
			return err
		}
	}
	inZone := filter(0, onlyNew)
	o.sources = sources
	// The socket filter for some hundred sources may be too long, or exceed net.core.optmem_max. The watcher then gets the new
	// entries of all sources in the zone.
	if len(sources) > unix.BPF_MAXINSNS/2 || o.listener.sock.SetFilter(appendChecks(inZone, acceptSources(sources))) != nil {
		if err = o.listener.sock.SetFilter(inZone); err != nil {
			o.Close()
		}
	}
	return err
}

// Close ends the subscription.
func (o *SourceWatcher) Close() {
	if o.listener != nil {
		o.listener.Close()
	}
	*o = SourceWatcher{}
}

// Drain calls see for the entries that were created since the previous Drain, which may include those of other sources. It
// returns false if some may be missing: reading has failed, events are turned off, or no event had arrived before this call to
// prove that they work.
func (o *SourceWatcher) Drain(see func(*Entry)) (complete bool) {
	if o.listener == nil {
		return false
	}
	complete = o.sawEvent
	complete = o.listener.drain(func(e *Entry) {
		o.sawEvent = true
		see(e)
	}) == nil && complete
	if on, _ := sysctl.Int("net/netfilter/nf_conntrack_events"); on == 0 {
		o.sawEvent = false
	}
	return complete && o.sawEvent
}
