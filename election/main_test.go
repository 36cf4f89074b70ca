package election

import (
	"runtime/debug"
	"testing"
)

// The simulations allocate much and keep little, so the default would spend a third of their CPU time on collections.
func TestMain(m *testing.M) {
	debug.SetGCPercent(800)
	m.Run()
}
