package replication

import (
	"testing"
	"time"

	"github.com/sallyport/sallyport/gateway/replication/stream"
)

func TestOnlyAStandbyReportsDeletions(t *testing.T) {
	p := &replicator{deletions: deletions{repeatedAt: time.Now()}}
	asStandby := p.problem()
	p.publisher.feed.Store(new(stream.Feed))
	if asHolder := p.problem(); asStandby == "" || asHolder != "" {
		t.Errorf("a standby reports %q, and a holder %q", asStandby, asHolder)
	}
}
