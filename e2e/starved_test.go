package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/lab"
)

func starvableWorld(t *testing.T, o lab.Options) *world {
	if testing.Short() {
		t.Skip("make test-all AREA=labs")
	}
	o.Starvable = true
	w := newWorld(t, o)
	w.begin()
	return w
}

func TestAFailoverUnderMemoryPressureReadsNoCodeFromDisk(t *testing.T) {
	w := starvableWorld(t, lab.Options{})
	holder := w.holder()
	if s := w.status(lab.Gateway, holder); s.LockedBytes < 20<<20 || s.NotLocked != "" {
		t.Errorf("%d bytes are locked: %s", s.LockedBytes, s.NotLocked)
	}
	if said, err := w.Exec(lab.NodeName(holder), binary, "status"); !strings.Contains(said, "program locked in memory") {
		t.Errorf("status does not show the lock: %v\n%s", err, said)
	}
	standbys := w.Others(holder)
	traffic := w.startTraffic(standbys...)
	before := w.GatewayFaults()
	_, err := w.Starve()
	w.must(err)
	_, err = w.Halt(holder)
	w.must(err)
	w.awaitHolder(standbys...)
	w.flowsAgain(traffic, time.Now())
	if faults := w.GatewayFaults() - before; faults > lab.StrayFaults {
		t.Errorf("the gateways had %d major page faults", faults)
	}
	w.noLeak()
}

func TestAGatewayThatMemoryPressurePausesNamesTheCause(t *testing.T) {
	w := starvableWorld(t, lab.Options{GatewayArgs: hurried})
	for _, j := range w.Options.GatewayNodes { // they share one file, so any of them would lock it for all
		w.must(w.gateway(j).Kill())
		_, err := w.StartWithout("ipc_lock", lab.Gateway, j)
		w.must(err)
	}
	w.awaitReady()
	if s := w.status(lab.Gateway, 1); s.LockedBytes > 0 {
		t.Skip("RLIMIT_MEMLOCK lets any process lock the program")
	} else if s.NotLocked != "CAP_IPC_LOCK missing" {
		t.Errorf("notLocked is %q", s.NotLocked)
	}
	before := w.GatewayFaults()
	relieve, err := w.Starve()
	w.must(err)
	await.True(t, "the gateways wait for the disk", func() bool { return w.GatewayFaults() > before+100 })
	w.must(relieve()) // a starved gateway may never get as far as the log
	w.await(func() error {
		if log, err := os.ReadFile(w.gateway(1).Log); !strings.Contains(string(log), `"cause":"page faults`) {
			return fmt.Errorf("the log blames no pause on page faults: %v", err)
		}
		return nil
	})
}
