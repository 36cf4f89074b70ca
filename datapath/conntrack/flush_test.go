package conntrack_test

import (
	"context"
	"errors"
	"testing"

	"github.com/sallyport/sallyport/datapath/conntrack"
	"github.com/sallyport/sallyport/e2e/await"
)

// asked is a context that tells when somebody is about to wait.
type asked struct {
	context.Context
	waits chan struct{}
}

func (a asked) Done() <-chan struct{} {
	a.waits <- struct{}{}
	return a.Context.Done()
}

// flush has two ask at a time, as the replication and the audit do, and gives what ends
// both, once they wait.
func flush(t *testing.T, l *conntrack.Listener) (both func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	t.Cleanup(cancel)
	done, waits := make(chan error, 2), make(chan struct{}, 2)
	for range cap(done) {
		go func() { done <- l.Flush(asked{ctx, waits}) }()
	}
	for range cap(done) {
		select {
		case <-waits:
		case <-ctx.Done():
			t.Fatal("it does not wait for what is being handed on")
		}
	}
	return func() error { return errors.Join(await.From(t, done), await.From(t, done)) }
}

// Whoever hands a VIP over tells the successor of all connections first: what happened before a
// Flush has been handed on when it returns. It does not wait for something to happen.
func TestFlushReturnsWhenAllIsHandedOn(t *testing.T) {
	track(t)
	l := listen(t)
	ctx, cancel := context.WithCancel(t.Context())
	began, done, handing, gate := 0, make(chan error, 1), make(chan struct{}), make(chan struct{})
	go func() {
		done <- l.Run(ctx, func(batch []conntrack.Event) {
			if began == 0 {
				close(handing)
				<-gate
			}
			for _, e := range batch {
				if e.Kind == conntrack.New {
					began++
				}
			}
		})
	}()
	send(t, 9002)
	await.From(t, handing)
	// It has read all that there was, and hands it on, when more happens and is asked for.
	const flows = 600 // several batches
	for range flows - 1 {
		send(t, 9002)
	}
	flushed := flush(t, l)
	close(gate)
	if err := flushed(); err != nil {
		t.Fatal(err)
	}
	if began != flows { // nobody writes it any more
		t.Errorf("%d of %d flows are handed on", began, flows)
	}

	if err := flush(t, l)(); err != nil {
		t.Errorf("nothing has happened since: %v", err)
	}
	cancel()
	if err := await.From(t, done); err != nil {
		t.Error(err)
	}
}

func TestFlushEndsWithItsContext(t *testing.T) {
	track(t)
	l := listen(t) // and nobody runs it
	ctx, cancel := context.WithCancel(t.Context())
	asked := make(chan error, 200) // more than there is room for
	for range cap(asked) {
		go func() { asked <- l.Flush(ctx) }()
	}
	cancel()
	late, stop := context.WithTimeout(context.Background(), patience)
	defer stop()
	for range cap(asked) {
		select {
		case err := <-asked:
			if !errors.Is(err, context.Canceled) {
				t.Errorf("flush: %v, want %v", err, context.Canceled)
			}
		case <-late.Done():
			t.Fatal("somebody still waits")
		}
	}
}
