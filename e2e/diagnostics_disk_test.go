package e2e

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/sallyport/sallyport/e2e/lab"
)

// hangingDisk has the gateway's audit log hang when it is opened, until it is repaired or 45 s are over: so long the kernel
// waits for whoever has a lease of a file.
type hangingDisk struct{ lease *os.File }

func (d *hangingDisk) fault(w *tracer) (err error) {
	path := w.Options.GatewayArgs[slices.Index(w.Options.GatewayArgs, "--audit-log")+1]
	if d.lease, err = os.Create(path + ".new"); err != nil {
		return err
	}
	if _, err = unix.FcntlInt(d.lease.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		return err
	}
	w.must(os.Rename(path+".new", path))
	w.must(w.Manifests.WriteRoute("payments", traceable+"audit: true\n"))
	w.await(func() error {
		_, err := w.SeenAs(selected(sickNode), lab.PublicAddr, time.Second)
		_ = sh("n1", "conntrack -D -s 10.244.2.10")(w) // a connection is on record once the kernel has forgotten it
		if said := fmt.Sprint(w.status(lab.Gateway, wellNode).Problems); err == nil && !strings.Contains(said, "audit log "+path) {
			err = fmt.Errorf("the gateway has %s", said)
		}
		return err
	})
	return nil
}

func (d *hangingDisk) repair(*tracer) error { return d.lease.Close() }
