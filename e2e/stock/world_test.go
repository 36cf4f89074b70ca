package stock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/rest"

	"github.com/sallyport/sallyport/e2e/await"
	"github.com/sallyport/sallyport/e2e/cluster"
	"github.com/sallyport/sallyport/e2e/lab"
)

const repository = "../.."

// The README has a range of VIPs. Its route uses the first.
var (
	readmeVIP = netip.MustParseAddr("192.0.2.10")
	lastVIP   = netip.MustParseAddr("192.0.2.13")
)

// world is a cluster under test.
type world struct {
	*Cluster
	t *testing.T
	// ctx ends when a watcher finds a fault, so that no step waits in vain.
	ctx  context.Context
	fail context.CancelCauseFunc

	api    *rest.RESTClient
	binary string // sallyport
	image  string // the archive of the image under test
	pods   map[pod]corev1.Pod
	// replicas is the number of gateways; 0: one on each node.
	replicas int
	// checked is when the traffic was last judged.
	checked time.Time
}

// start gives the test a cluster. A failed test leaves a report in E2E_REPORTS, or else in a temporary directory.
func start(t *testing.T, o Options) *world {
	w := bare(t, o)
	w.watchAddresses()
	return w
}

// bare is start without the check that the Nodes keep their addresses.
func bare(t *testing.T, o Options) *world {
	w := &world{t: t, binary: os.Getenv("SALLYPORT_BIN"), pods: map[pod]corev1.Pod{}}
	if os.Getenv(cluster.ProgramsEnv) == "" || w.binary == "" {
		t.Skip("needs Kubernetes and the built programs: run make stock")
	}
	o.Prefix = lab.TestPrefix(t, "sps")
	o.VIP = o.Addr(readmeVIP)
	o.Progress = t.Output()
	w.ctx, w.fail = context.WithCancelCause(t.Context())
	var err error
	w.image, err = cluster.SallyportImage(w.ctx, t.TempDir(), w.binary, o.Progress)
	w.must(err)
	if w.Cluster, err = Up(w.ctx, o); w.Cluster != nil {
		t.Cleanup(func() {
			if t.Failed() {
				w.report(t)
			}
			if err := w.Close(); err != nil {
				t.Errorf("remove the cluster: %v", err)
			}
		})
	}
	w.must(err)
	w.connect()
	return w
}

func (w *world) report(t *testing.T) {
	dir := filepath.Join(cmp.Or(os.Getenv("E2E_REPORTS"), filepath.Join(os.TempDir(), "sallyport-reports")), t.Name()+time.Now().Format("-0102-150405"))
	if err := w.WriteReport(context.Background(), dir); err != nil {
		t.Logf("the report is incomplete: %v", err)
	}
	t.Logf("report: %s", dir)
}

// step runs a part of the test as a subtest. A failed step ends the test, so that the report shows the cluster as it was then.
func (w *world) step(name string, do func()) {
	whole := w.t
	passed := whole.Run(name, func(t *testing.T) {
		w.t = t
		defer func() { w.t = whole }()
		do()
		w.must(context.Cause(w.ctx))
	})
	if !passed {
		whole.FailNow()
	}
}

// longStep is a step that -short skips. No later step may depend on it.
func (w *world) longStep(name string, do func()) {
	w.step(name, func() {
		if testing.Short() {
			w.t.Skip("a long check: make test-all AREA=stock")
		}
		do()
	})
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// await waits until the condition returns nil.
func (w *world) await(condition func() error) {
	w.t.Helper()
	w.must(cluster.Await(w.ctx, w.t.Output(), condition))
}

func (w *world) administer(name string, args ...string) string {
	w.t.Helper()
	ctx, cancel := context.WithTimeout(w.ctx, max(await.Limit, cluster.WaitLimit))
	defer cancel()
	out, err := w.Administer(ctx, "", name, args...)
	w.must(err)
	return out
}

func (w *world) kubectl(args ...string) string {
	w.t.Helper()
	return w.administer("kubectl", args...)
}

// plugin runs a command of `kubectl sallyport`. The program acts as the plugin when it has the plugin's name.
func (w *world) plugin(args ...string) (string, error) {
	name := filepath.Join(w.Lab.Options.Dir, "kubectl-sallyport")
	if err := os.Symlink(w.binary, name); err != nil && !errors.Is(err, os.ErrExist) {
		return "", fmt.Errorf("install the kubectl plugin: %w", err)
	}
	return w.Administer(w.ctx, "", name, args...)
}

func (w *world) sallyport(args ...string) {
	w.t.Helper()
	_, err := w.plugin(args...)
	w.must(err)
}
