package main

import (
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/e2e/witness"
)

func TestOnlyALongStallExplainsALoss(t *testing.T) {
	at := time.UnixMilli
	stalls := []witness.Standstill{{From: at(1000), To: at(1100)}, {From: at(2000), To: at(2020)}}
	for ms, want := range map[int64]int{990: 0, 1050: 1, 1120: 1, 1200: 0, 2010: 0} {
		sent := lab.Timeline{Exchanges: []lab.Exchange{{Sent: at(ms)}, {Sent: at(ms), Answered: at(3000)}}}
		if got := lostInStalls(sent, stalls); got != want {
			t.Errorf("at %d ms: %d, want %d", ms, got, want)
		}
	}
}
