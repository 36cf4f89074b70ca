package wire

import (
	"fmt"
	"testing"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/netns"
)

func open(t *testing.T) *Conn {
	t.Helper()
	c, err := Open()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// The kernel marks a dump as interrupted after any transaction, also one about another program's table.
func TestAnInterruptedDumpIsRepeated(t *testing.T) {
	netns.Test(t)
	c, other := open(t), open(t)
	const counters, changes = 3000, 10 // fewer changes than a dump has attempts
	table := Table{IPv4, "test"}
	var tx Transaction
	tx.EnsureTable(table)
	for i := range counters {
		tx.AddCounter(table, fmt.Sprint("c", i), Counts{})
	}
	if err := c.Commit(&tx); err != nil {
		t.Fatal(err)
	}
	for round := range 5 {
		done := make(chan error, 1)
		go func() {
			var err error
			for i := 0; i < changes && err == nil; i++ {
				var tx Transaction
				tx.EnsureTable(Table{IPv4, fmt.Sprint("other", round, "_", i)})
				err = other.Commit(&tx)
			}
			done <- err
		}()
		for len(done) == 0 {
			if found, err := c.Counters(table); err != nil || len(found) != counters {
				t.Errorf("%d of %d counters: %v", len(found), counters, err)
			}
		}
		if err := await.From(t, done); err != nil {
			t.Fatal(err)
		}
	}
}
