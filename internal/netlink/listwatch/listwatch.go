// Package listwatch reads netlink dumps of lists that may change while they are read, and follows their changes.
package listwatch

import (
	"errors"

	"github.com/vishvananda/netlink/nl"
)

// tries limits the attempts at a dump that is interrupted every time.
const tries = 20

// RetryDump calls list, and retries if a change interrupted the dump: such a dump may lack an item, or have one twice.
func RetryDump[T any](list func() (T, error)) (all T, err error) {
	for range tries {
		if all, err = list(); !errors.Is(err, nl.ErrDumpInterrupted) {
			break
		}
	}
	return all, err
}
