package tcx

import (
	"testing"

	"github.com/sallyport/sallyport/e2e/netns"
)

// A container's interface can go between the listing of the interfaces and that of their programs.
func TestAVanishedInterfaceHasNoForeignPrograms(t *testing.T) {
	netns.Test(t)
	const loopback, vanished = 1, 4711
	var own ownPrograms
	if _, err := own.hasForeign(loopback); err != nil {
		t.Skip("this kernel lists no tcx programs:", err)
	}
	if foreign, err := own.hasForeign(vanished); foreign || err != nil {
		t.Errorf("foreign programs: %t, error: %v", foreign, err)
	}
}
