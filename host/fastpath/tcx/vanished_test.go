package tcx

import (
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
)

// A container's interface can go between the listing of the interfaces and that of their programs.
func TestAVanishedInterfaceHasNoForeignPrograms(t *testing.T) {
	netns.Test(t)
	const loopback, vanished = 1, 4711
	if _, err := hasForeign(loopback, nil); err != nil {
		t.Skip("this kernel lists no tcx programs:", err)
	}
	if foreign, err := hasForeign(vanished, nil); foreign || err != nil {
		t.Errorf("foreign programs: %t, error: %v", foreign, err)
	}
}
