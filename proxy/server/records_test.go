package server

import (
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sallyport/sallyport/internal/reconcile"
)

func TestAProxyIsStuckWhileNothingReadsItsRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reader, writer := io.Pipe()
		s := New(Config{Records: writer})
		go s.records.writeLine([]byte("{}"))
		time.Sleep(reconcile.StuckAfter - time.Second)
		if err := s.Stuck(); err != nil {
			t.Errorf("stuck too soon: %v", err)
		}
		time.Sleep(time.Second)
		if s.Stuck() == nil {
			t.Error("not stuck although the record cannot be written")
		}
		reader.Close()
		synctest.Wait()
		if err := s.Stuck(); err != nil {
			t.Errorf("still stuck: %v", err)
		}
	})
}
