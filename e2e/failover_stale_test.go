package e2e

import (
	"os"
	"testing"

	"github.com/sallyport/sallyport/e2e/lab"
	"github.com/sallyport/sallyport/host/status"
)

func TestAHolderWhoseDirectoryIsGoneHandsOver(t *testing.T) {
	w, dirs := startWithOwnDirectories(t)
	holder := w.holder()
	w.seenEventually(selected(4), partner, theVIP)
	idle := w.openWaiting([]string{selected(4)}, partner)
	w.must(os.Rename(dirs[holder], dirs[holder]+".away"))
	w.awaitVIP(holder, theVIP, "handed over", func(v status.VIP) bool { return v.Holder != "" && v.Holder != lab.NodeName(holder) })
	w.hearsThePartner(idle)
}
