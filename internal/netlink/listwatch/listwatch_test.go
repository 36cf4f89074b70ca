package listwatch

import (
	"errors"
	"fmt"
	"testing"

	"github.com/vishvananda/netlink/nl"
)

func TestWhole(t *testing.T) {
	read := 0
	got, err := RetryDump(func() (int, error) {
		if read++; read < 3 {
			return read, fmt.Errorf("list: %w", nl.ErrDumpInterrupted)
		}
		return read, nil
	})
	if got != 3 || err != nil {
		t.Errorf("the list that was read third is whole: got that of reading %d, %v", got, err)
	}
	gone := errors.New("no such interface")
	read = 0
	if _, err := RetryDump(func() (int, error) { read++; return 0, gone }); !errors.Is(err, gone) || read != 1 {
		t.Errorf("read %d times: %v", read, err)
	}
	if _, err := RetryDump(func() (int, error) { return 0, nl.ErrDumpInterrupted }); !errors.Is(err, nl.ErrDumpInterrupted) {
		t.Errorf("of what never stands still: %v", err)
	}
}
