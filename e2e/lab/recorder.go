package lab

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/sallyport/sallyport/e2e/recording"
	"github.com/sallyport/sallyport/internal/netfilter/nft"
)

// recordEvery is how often a recording lab looks for changed tables. Some tables exist only for a part of a test.
const recordEvery = 200 * time.Millisecond

// recorder copies the kernel objects of a lab's nodes, see package recording. A nil *recorder does nothing.
type recorder struct {
	lab    *Lab
	nodes  int
	cancel context.CancelFunc

	mu          sync.Mutex
	origin      string
	generations map[*machine]uint32 // of nftables, when the node was last recorded
	err         error
}

func (l *Lab) startRecorder() *recorder {
	if !recording.On() {
		return nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &recorder{lab: l, nodes: l.Options.Nodes, cancel: cancel, origin: l.Options.Prefix, generations: map[*machine]uint32{}}
	go func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(recordEvery):
				r.takeChanged(ctx)
			}
		}
	}()
	return r
}

func (r *recorder) setOrigin(test string) {
	if r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.origin = test
	}
}

func (r *recorder) takeChanged(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if ctx.Err() != nil { // the lab may be gone
		return
	}
	r.lab.dropping.RLock()
	defer r.lab.dropping.RUnlock()
	for j := 1; j <= r.nodes; j++ {
		m, err := r.lab.machine(NodeName(j))
		if err != nil { // it is rebooting
			continue
		}
		r.err = errors.Join(r.err, m.Do(func() error {
			generation, err := nft.Generation()
			if err != nil || generation == r.generations[m] {
				return err
			}
			r.generations[m] = generation
			return recording.Take(r.origin)
		}))
	}
}

// takeAll records all nodes, because routes and programs can change without a table. It returns all errors so far.
func (r *recorder) takeAll() error {
	if r == nil {
		return nil
	}
	r.mu.Lock()
	clear(r.generations)
	r.mu.Unlock()
	r.takeChanged(context.Background())
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

func (r *recorder) stop() {
	if r != nil {
		r.cancel()
	}
}
