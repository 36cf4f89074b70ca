// Package recording lets an old kernel judge what Sallyport has written into a new one. The suites are too slow for an
// emulated CPU, and an old kernel can refuse a rule for one attribute, such as an offset that a long hostname has caused.
//
// If SALLYPORT_RECORDING names a directory, every lab copies the nftables tables, kernel routes, ip rules and BPF programs of
// its nodes there. A test of this package then loads them under QEMU. e2e/vm/recording.sh does both. No recording is
// committed, so none goes stale.
//
// The objects are copied as the kernel dumps them, so a new table or expression needs no change here. A "shape" is a part of an
// object without its names and addresses, such as an expression with its offset and length. An object is recorded only if it has
// a shape that this process has not recorded yet.
//
// The recording shows that a kernel accepts the objects. Tests with packets (e2e/vm_*_test.go) show that they work.
package recording

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"sync"
)

// Variable names the directory of the recording.
const Variable = "SALLYPORT_RECORDING"

// On reports whether this process records.
func On() bool { return os.Getenv(Variable) != "" }

// record is one file of a recording. It has a table, routing or a program.
type record struct {
	Origin  string   // the test that has produced it
	Table   *table   `json:",omitempty"`
	Routing *routing `json:",omitempty"`
	Program *program `json:",omitempty"`
}

var recorded sync.Map // of shapes

// isNew reports whether one of the shapes is new, and notes them all.
func isNew(shapes ...string) (found bool) {
	for _, shape := range shapes {
		_, known := recorded.LoadOrStore(shape, true)
		found = found || !known
	}
	return found
}

// Take records what is new in the network namespace of the calling thread, and among the machine's BPF programs.
func Take(origin string) error {
	var records []record
	for _, take := range []func() ([]record, error){newTables, newRouting, newPrograms} {
		more, err := take()
		if err != nil {
			return fmt.Errorf("record the kernel's objects: %w", err)
		}
		records = append(records, more...)
	}
	for _, r := range records {
		r.Origin = origin
		text, err := json.Marshal(r)
		if err == nil {
			err = os.WriteFile(filepath.Join(os.Getenv(Variable), fmt.Sprintf("%.8x.json", sha256.Sum256(text))), text, 0o644)
		}
		if err != nil {
			return fmt.Errorf("write the recording: %w", err)
		}
	}
	return nil
}
